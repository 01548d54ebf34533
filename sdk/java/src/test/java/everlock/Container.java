package everlock;

import java.io.File;
import java.lang.ref.Reference;
import java.lang.ref.WeakReference;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.function.BooleanSupplier;
import java.util.function.Predicate;
import java.util.function.Supplier;

/**
 * Deploys {@link DeployedApplication} in a class loader of its own, as a servlet container does, and fails if anything
 * of it is left afterwards. The arguments are the URL of a gateway and a method of the application.
 */
final class Container {
    private static final long PATIENCE_MILLIS = 60_000;
    private static final ClassLoader JDK = ClassLoader.getPlatformClassLoader();

    private Container() {
    }

    public static void main(String[] arguments) throws Exception {
        System.setProperty("url", arguments[0]);
        if (arguments[1].equals("sharedLibrary")) {
            undeployOneOfTwo();
        } else {
            undeployAfter(arguments[1]);
        }
    }

    private static void undeployAfter(String method) throws Exception {
        Set<Thread> before = Thread.getAllStackTraces().keySet();
        ClassLoader application = loader(JDK, entry -> true);
        call(application, method);
        Reference<ClassLoader> undeployed = new WeakReference<>(application);
        application = null;
        await(() -> threadsBesides(before).isEmpty(), () -> "threads are left: " + threadsBesides(before));
        awaitCollection(undeployed);
    }

    /** The first application starts the library's threads, and the second one keeps them busy. */
    private static void undeployOneOfTwo() throws Exception {
        ClassLoader library = loader(JDK, entry -> !entry.endsWith("test-classes"));
        ClassLoader first = loader(library, entry -> entry.endsWith("test-classes"));
        ClassLoader second = loader(library, entry -> entry.endsWith("test-classes"));
        call(first, "start");
        call(second, "start");
        call(first, "stop");
        Reference<ClassLoader> undeployed = new WeakReference<>(first);
        first = null;
        awaitCollection(undeployed);
        call(second, "loseTheLock");
    }

    private static ClassLoader loader(ClassLoader parent, Predicate<String> has) throws Exception {
        var urls = new ArrayList<URL>();
        for (String entry : System.getProperty("java.class.path").split(File.pathSeparator)) {
            if (has.test(entry)) {
                urls.add(Path.of(entry).toUri().toURL());
            }
        }
        return new URLClassLoader(urls.toArray(URL[]::new), parent);
    }

    /** The calling thread outlives the application, so a thread local that is left in it keeps the class loader. */
    private static void call(ClassLoader application, String name) throws Exception {
        ClassLoader own = Thread.currentThread().getContextClassLoader();
        Thread.currentThread().setContextClassLoader(application);
        var method = application.loadClass("everlock.DeployedApplication").getDeclaredMethod(name);
        method.setAccessible(true);
        method.invoke(null);
        Thread.currentThread().setContextClassLoader(own);
    }

    private static void awaitCollection(Reference<ClassLoader> loader) throws InterruptedException {
        await(() -> {
            System.gc();
            return loader.refersTo(null);
        }, () -> "the class loader is not collected, with these threads: " + threadsBesides(Set.of()));
    }

    /** The common pool belongs to the JDK. */
    private static List<String> threadsBesides(Set<Thread> before) {
        return Thread.getAllStackTraces().keySet().stream().filter(it -> !before.contains(it)).map(Thread::getName)
                .filter(name -> !name.startsWith("ForkJoinPool")).sorted().toList();
    }

    private static void await(BooleanSupplier holds, Supplier<String> failure) throws InterruptedException {
        for (long began = System.nanoTime(); !holds.getAsBoolean(); Thread.sleep(200)) {
            if ((System.nanoTime() - began) / 1_000_000 > PATIENCE_MILLIS) {
                throw new AssertionError(failure.get());
            }
        }
    }
}
