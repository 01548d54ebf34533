package everlock;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReadWriteLock;
import java.util.function.Function;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Redisson or everlock behind one interface. Each call goes to the method with the same name and parameters. */
record Contender(Class<?> type, Function<String, Object> locks, Function<String, ReadWriteLock> readWriteLocks,
        Expiry expiries, Runnable closing) implements AutoCloseable {

    /** The methods that both libraries have. */
    interface Calls extends java.util.concurrent.locks.Lock {
        String getName();

        void lock(long lease, TimeUnit unit);

        void lockInterruptibly(long lease, TimeUnit unit) throws InterruptedException;

        boolean tryLock(long wait, long lease, TimeUnit unit) throws InterruptedException;

        boolean isLocked();

        boolean isHeldByCurrentThread();

        int getHoldCount();
    }

    interface Expiry {
        long of(String name) throws InterruptedException;
    }

    static Contender redisson(Servers.Server node) {
        var config = new Config().setThreads(2).setNettyThreads(2);
        config.useSingleServer().setAddress("redis://" + node.address()).setConnectionMinimumIdleSize(1)
                .setTimeout(30_000).setRetryAttempts(1);
        RedissonClient client = Redisson.create(config);
        return new Contender(RLock.class, client::getLock, client::getReadWriteLock,
                name -> client.getLock(name).remainTimeToLive(), client::shutdown);
    }

    static Contender everlock(Everlock client) {
        return new Contender(ThreadLock.class, client::getLock, client::getReadWriteLock,
                name -> client.status(name).remaining().orElse(Duration.ZERO).toMillis(), client::close);
    }

    /** The result as text, or the name of the exception. */
    static String outcome(Callable<?> call) {
        try {
            return String.valueOf(call.call());
        } catch (Exception e) {
            return e.getClass().getSimpleName();
        }
    }

    Calls lock(String name) {
        return calls(locks.apply(name));
    }

    Calls reader(String name) {
        return calls(readWriteLocks.apply(name).readLock());
    }

    Calls writer(String name) {
        return calls(readWriteLocks.apply(name).writeLock());
    }

    /** The milliseconds for which Redis would keep the lock if its holder died now. */
    long expiry(String name) throws InterruptedException {
        return expiries.of(name);
    }

    @Override
    public void close() {
        closing.run();
    }

    private Calls calls(Object lock) {
        Class<?>[] interfaces = {Calls.class};
        return (Calls) Proxy.newProxyInstance(Calls.class.getClassLoader(), interfaces, (self, method, arguments) -> {
            try {
                return type.getMethod(method.getName(), method.getParameterTypes()).invoke(lock, arguments);
            } catch (InvocationTargetException e) {
                throw e.getCause();
            }
        });
    }
}
