# Turns the output of `javap -protected` into one promise on each line.

# A type. Its supertypes get lines of their own, so that more can be added.
/^public .*\{$/ {
    is_final = sub(/ final /, " ")
    sub(/ \{$/, "")
    count = words($0, word)
    for (i = 1; word[i] !~ /^(class|interface)$/; i++) head = head word[i] " "
    type = word[i + 1]
    print head word[i], type
    for (i += 2; i <= count; i++) if (word[i] !~ /^(extends|implements)$/) print type ": is a " word[i]
}

type && /^  / {
    gsub(/^ +|;$/, "")
    sub(/ synchronized /, " ")
    if (/ abstract /) required++
    print type ": " $0
}

/^\}/ {
    if (type && !is_final) print type ": is not final, and has " required + 0 " abstract methods"
    type = head = required = ""
}

# Splits a text at the spaces and commas that are outside of type arguments.
function words(text, into,    at, sign, depth, marked) {
    for (at = 1; at <= length(text); at++) {
        sign = substr(text, at, 1)
        depth += (sign == "<") - (sign == ">")
        marked = marked (depth == 0 && sign ~ /[ ,]/ ? "\t" : sign)
    }
    return split(marked, into, /\t+/)
}
