# Continues scripts/prepare.sh with the packing of the Java client. `LibraryFile` reads the jar everlock-native.
# shellcheck shell=bash

# java_library_name TARGET: the name of the library in cargo's folder and in the jar.
java_library_name() {
    case $1 in
        *-darwin) echo libeverlock_java.dylib ;;
        *-windows-*) echo everlock_java.dll ;;
        *) echo libeverlock_java.so ;;
    esac
}

# copy_java_library FILE TARGET FOLDER: copies the library there, under the name by which `pack_jars` finds it.
copy_java_library() {
    local name
    name=$(java_library_name "$2")
    cp "$1" "$3/everlock-native-$(java_version)-$2.${name#*.}"
}

# pack_jars LIBRARIES FOLDER: writes the jar everlock, and everlock-native if the first folder has any library. Both
# paths are absolute.
pack_jars() {
    local version
    version=$(java_version)
    rm -f sdk/java/target/everlock-*.jar
    maven --quiet package -Dmaven.test.skip
    cp "sdk/java/target/everlock-$version.jar" "$2"
    if compgen -G "$1/everlock-native-$version-*" >/dev/null; then pack_native_jar "$version" "$1" "$2"; fi
}

# pack_native_jar VERSION LIBRARIES FOLDER
pack_native_jar() (
    local content=$PWD/sdk/java/target/native-jar file target
    rm -rf "$content"
    mkdir -p "$content"/META-INF/{everlock-native,maven/everlock/everlock-native}
    cp LICENSE-APACHE LICENSE-MIT "$content/META-INF"
    cd "$content/META-INF" || exit
    for file in "$2/everlock-native-$1"-*.{so,dylib,dll}; do
        [[ -f $file ]] || continue
        target=${file##*/everlock-native-"$1"-}
        target=${target%.*}
        mkdir "everlock-native/$target"
        cp "$file" "everlock-native/$target/$(java_library_name "$target")"
        echo "$target" >>everlock-native/targets
    done
    LC_ALL=C sort -o everlock-native/targets everlock-native/targets
    # The name that Java would derive from the file is invalid, since `native` is a keyword.
    printf 'Manifest-Version: 1.0\r\nAutomatic-Module-Name: everlock.natives\r\n\r\n' >MANIFEST.MF
    # `mvn install:install-file` takes the coordinates from this file.
    cat >maven/everlock/everlock-native/pom.xml <<END
<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>everlock</groupId>
  <artifactId>everlock-native</artifactId>
  <version>$1</version>
  <description>The native libraries with which everlock's Java client connects to Redis without a proxy.</description>
  <licenses>
    <license><name>MIT</name></license>
    <license><name>Apache-2.0</name></license>
  </licenses>
</project>
END
    cd ..
    # The manifest must come first. With a fixed order and time, the same libraries result in the same jar.
    { echo META-INF/MANIFEST.MF && find META-INF -type f ! -name MANIFEST.MF | LC_ALL=C sort; } >files
    jar --create --no-manifest --date 2026-01-01T00:00:00Z --file "$3/everlock-native-$1.jar" @files
    rm -rf "$content"
)

java_version() {
    sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml
}
