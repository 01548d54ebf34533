package everlock;

import static java.util.regex.Matcher.quoteReplacement;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;

/** Reads the recipes from README.md, so that tests run what users copy. */
final class Readme {
    private Readme() {
    }

    /** The only block of code that contains this text. */
    static String block(String text) throws IOException {
        List<String> blocks = find("(?s)```\\w+\n(.*?)```").stream().map(block -> block.group(1))
                .filter(block -> block.contains(text)).toList();
        assertEquals(1, blocks.size(), "blocks with " + text);
        return blocks.get(0);
    }

    /** Replaces the start of the recipe's builder, up to its URLs, so that no test uses the README's address. */
    static String withUrls(String recipe, String builder) {
        String changed = recipe.replaceAll("Everlock\\.builder\\(\\)\\s*\\.urls\\([^)]*\\)", quoteReplacement(builder));
        assertNotEquals(recipe, changed, "the recipe has no URLs");
        return changed;
    }

    /** All matches, of which there must be one at least. */
    static List<MatchResult> find(String pattern) throws IOException {
        var matches = Pattern.compile(pattern).matcher(Files.readString(Path.of("README.md"))).results().toList();
        assertFalse(matches.isEmpty(), "README.md lacks " + pattern);
        return matches;
    }
}
