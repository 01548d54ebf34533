"""A TCP relay in front of a server, which can cut off the clients that use it."""

import socket
import threading
from contextlib import ExitStack, suppress


class Link:
    def __init__(self, stack: ExitStack, host: str, port: int) -> None:
        self._server = (host, port)
        self._is_cut = False
        self._listener = stack.enter_context(socket.create_server((host, 0)))
        # This wakes the thread that accepts.
        stack.callback(self._listener.shutdown, socket.SHUT_RDWR)
        self.url = f"redis://{host}:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        """From now on, clients hear nothing from the server, not even that it has closed a connection."""
        self._is_cut = True

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.socket() as server:
            if not self._is_cut:
                server.connect(self._server)
                threading.Thread(target=self._copy, args=(server, client), daemon=True).start()
            self._copy(client, server)

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if not self._is_cut:
                    target.sendall(data)
            if not self._is_cut:
                target.shutdown(socket.SHUT_WR)
