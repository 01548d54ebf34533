# Continues scripts/prepare.sh for the Python package.
# shellcheck shell=bash

# Installs requirements-dev.txt in target/tools, and puts its programs on the PATH.
prepare_python_tools() {
    local venv=${tools:?}/python
    prepare python3
    if ! cmp --quiet sdk/python/requirements-dev.txt "$venv/installed"; then
        python3 -c 'import ensurepip' 2>/dev/null || install python3-venv
        python3 -c 'import test.lock_tests' 2>/dev/null || install libpython3-testsuite
        python3 -m venv --clear "$venv"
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
    cp "$1/libeverlock_native.so" "$PYTHONPATH/everlock/_native.abi3.so"
}
