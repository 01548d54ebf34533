# Continues scripts/prepare.sh for the Python package.
# shellcheck shell=bash

# make_venv FOLDER: makes an empty environment with Python 3.15 or later. That of Debian 12 is too old.
make_venv() {
    local python=python3
    if ! is_usable_python "$python"; then
        python=python3.15
        if ! is_usable_python "$python" && ! prepare_from_conda python=3.15 "$python"; then
            echo "Python 3.15 or later is missing. Install it with venv, or micromamba, and run ${0##*/} again." >&2
            exit 1
        fi
    fi
    "$python" -m venv --clear "$1"
}

is_usable_python() {
    "$1" -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null
}

# Installs Debian's copy of CPython's tests of locks, unless this Python has them. See tests/test_threading_lock.py.
prepare_lock_tests() {
    if compgen -G '/usr/lib/python3*/test/lock_tests.py' >/dev/null; then return; fi
    if python3 -c 'import test.lock_tests' 2>/dev/null; then return; fi
    # The name of the package has the version of Debian's own Python.
    install '^libpython3\.[0-9]+-testsuite$'
}

# Installs requirements-dev.txt in target/tools, and puts its programs on the PATH.
prepare_python_tools() {
    local venv=${tools:?}/python
    if ! cmp --quiet sdk/python/requirements-dev.txt "$venv/installed"; then
        make_venv "$venv"
        "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile -r sdk/python/requirements-dev.txt
        cp sdk/python/requirements-dev.txt "$venv/installed"
    fi
    PATH=$venv/bin:$PATH
    # Each module is compiled once, when the first process needs it, and outside the sources.
    export PYTHONPYCACHEPREFIX=$venv/bytecode
    unset PYTHONDONTWRITEBYTECODE
}

# link_python FOLDER: puts the package together in this folder of cargo's, outside the sources, which a wheel is made
# of. It runs in sdk/python.
link_python() {
    export PYTHONPATH=$1/python
    rm -rf "$PYTHONPATH"
    mkdir -p "$PYTHONPATH/everlock"
    ln -s "$PWD"/python/everlock/*.py "$PYTHONPATH/everlock"
    cp "$1/libeverlock_native.so" "$PYTHONPATH/everlock/_native.abi3t.so"
}
