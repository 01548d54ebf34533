"""Files of certificates that change while a client runs."""

import pickle
import shutil
import socket
import subprocess

import pytest

import everlock
from servers import Server, until


class Scene:
    """A server that requires a client certificate, and a client with its own copies of the files."""

    def __init__(self, server, folder):
        self.server, self.folder, self.host = server, folder, server.address[0]
        self.renew_server()
        self.renew_client()
        with socket.create_server((self.host, 0)) as free:
            port = free.getsockname()[1]
        server.redis.config_set("tls-port", port)
        files = {f"{name}_file": folder / "client" / name for name in ("ca", "cert", "key")}
        self.locks = everlock.Client(f"rediss://{self.host}:{port}?init=test", node_timeout=10, **files)

    def renew_server(self):
        """Makes a self-signed certificate, which is its own authority, and has the name of the last one."""
        (folder := self.folder / "server").mkdir(exist_ok=True)
        options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 1 -subj /CN=redis"
        extensions = f"-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{self.host}"
        command = f"openssl {options} {extensions} -keyout key -out cert".split()
        subprocess.run(command, cwd=folder, check=True, capture_output=True)
        shutil.copy(folder / "cert", folder / "ca")
        for setting, name in [("tls-ca-cert-file", "ca"), ("tls-key-file", "key"), ("tls-cert-file", "cert")]:
            self.server.redis.config_set(setting, str(folder / name))

    def renew_client(self):
        shutil.copytree(self.folder / "server", self.folder / "client", dirs_exist_ok=True)

    def disconnect(self):
        assert self.server.redis.client_kill_filter(_type="normal", skipme=True) > 0

    def is_held(self):
        try:
            return bool(self.locks.status("job").holders)
        except everlock.EverlockError:
            return False


@pytest.fixture
def scene(tmp_path):
    with Server() as server:
        yield Scene(server, tmp_path)


def test_a_holder_follows_its_server_to_a_new_authority(scene):
    with scene.locks.lock("job", lease=30) as held:
        scene.renew_server()
        scene.renew_client()
        scene.disconnect()
        until(scene.is_held)
        assert held.valid


def test_a_half_written_file_changes_nothing_but_one_warning(scene, caplog):
    ca = scene.folder / "client/ca"
    with scene.locks.lock("job", lease=30):
        ca.write_bytes(ca.read_bytes()[:200])
        for _ in range(2):
            scene.disconnect()
            until(scene.is_held)
    [warning] = [message for message in caplog.messages if str(ca) in message]
    assert "the last good ones stay in use" in warning


def test_the_remedy_for_an_unknown_authority_needs_no_new_client(scene):
    scene.renew_server()
    with pytest.raises(everlock.EverlockError, match=r"not in the file .*client/ca.*add the certificate"):
        scene.locks.lock("job", wait=0).hold()
    scene.renew_client()
    until(lambda: scene.locks.lock("job").acquire())
    assert scene.is_held()


def test_a_pickle_has_the_paths_and_not_the_key(scene):
    data = pickle.dumps(scene.locks)
    assert b"PRIVATE KEY" not in data
    shutil.rmtree(scene.folder / "client")
    locks = pickle.loads(data)
    with pytest.raises(ValueError, match="ca_file must be the path of a readable file"):
        locks.status("job")
    scene.renew_client()
    with locks.lock("job"):
        assert scene.is_held()


@pytest.mark.parametrize("argument", ["ca_file", "cert_file", "key_file"])
def test_a_file_has_a_limit(tmp_path, argument):
    (small := tmp_path / "small").touch()
    with (large := tmp_path / "large").open("wb") as file:
        file.truncate((16 << 20) + 1)
    files = {"ca_file": small, "cert_file": small, "key_file": small, argument: large}
    with pytest.raises(ValueError, match=f"{argument} names a file of more than 16 MiB"):
        everlock.Client("rediss://127.0.0.1:1", **files)
