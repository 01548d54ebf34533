"""The default note, and the holder in the error for a contended lock."""

import os
import pickle
import re
import socket

import pytest

from everlock import Client, Contended
from everlock.redis_py import Locks
from servers import Server, output


def refusal(locks: Client, name: str) -> Contended:
    with pytest.raises(Contended) as caught:
        locks.lock(name, wait=0).hold()
    return caught.value


def test_each_lock_that_is_renewed_names_its_process(locks: Client, name: str) -> None:
    note = f"{socket.gethostname()} pid {os.getpid()}"
    for client in (locks, Client.memory()):
        readers = client.rw_lock(name)
        for lock in (client.lock(name), client.semaphore(name, 2), readers.read(), readers.write()):
            with lock:
                assert [holder.note for holder in client.status(name).holders] == [note]
        assert client.once(name)(refusal)(client, name).holder == note
    with Locks(client).lock(name):
        assert refusal(client, name).holder == note


def test_the_child_of_a_fork_names_itself(nodes: list[Server], name: str) -> None:
    code = f"""
        locks.lock({name!r}).hold().release()
        if os.fork() == 0:
            with locks.lock({name!r}):
                print(locks.status({name!r}).holders[0].note.endswith(f" pid {{os.getpid()}}"), flush=True)
            os._exit(0)
        os.wait()
    """
    assert output(nodes, code) == ["True"]


def test_the_error_has_the_note_as_text_and_no_owner_also_after_pickling(locks: Client, name: str) -> None:
    for note in (None, '<b>"web-1"</b>'):
        owner = locks.manual.acquire(name, lease=30, note=note).owner
        error = pickle.loads(pickle.dumps(refusal(locks, name)))
        assert error.holder == note
        assert owner.partition("#")[0] not in f"{error!r} {vars(error)}"
        locks.manual.release(name, owner)
    assert re.search(r'held by "<b>\\"web-1\\"</b>": its lease ends in \d+ ms at the latest', str(error))


def test_a_note_with_control_characters_stays_text(locks: Client, name: str) -> None:
    with locks.lock(name, note=(note := "a\nb\x1b[2J\x9b\u2028\u202e")):
        error = refusal(locks, name)
    assert error.holder == note
    assert str(error).isprintable() and 'held by "a\\nb' in str(error)
