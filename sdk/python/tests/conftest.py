import logging

import pytest

import everlock
from servers import cluster

# At exit, the clients would warn of the servers that the tests have stopped.
logging.getLogger("everlock").addHandler(logging.NullHandler())


@pytest.fixture(scope="session")
def nodes():
    with cluster() as servers:
        yield servers


@pytest.fixture(scope="session")
def locks(nodes):
    # No node is that slow, even on a busy machine.
    return everlock.Client([node.url for node in nodes], node_timeout=10)


@pytest.fixture(scope="session")
def rival(nodes):
    return everlock.Client([node.url for node in nodes], node_timeout=10)


@pytest.fixture
def name(request):
    return request.node.name
