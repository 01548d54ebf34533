//! Two connected sockets that Python can watch.

pub(crate) use system::{Descriptor, Stream, descriptor, pair};

#[cfg(unix)]
mod system {
    use std::io;
    use std::os::fd::{AsRawFd as _, RawFd};
    use std::os::unix::net::UnixStream;

    pub(crate) type Descriptor = RawFd;
    pub(crate) type Stream = UnixStream;

    pub(crate) fn pair() -> io::Result<(Stream, Stream)> {
        Stream::pair()
    }

    pub(crate) fn descriptor(stream: &Stream) -> Descriptor {
        stream.as_raw_fd()
    }
}

#[cfg(windows)]
mod system {
    use std::io;
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::os::windows::io::{AsRawSocket as _, RawSocket};

    pub(crate) type Descriptor = RawSocket;
    pub(crate) type Stream = TcpStream;

    /// Windows has no `socketpair`, so these are connected over loopback.
    pub(crate) fn pair() -> io::Result<(Stream, Stream)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let writer = Stream::connect(listener.local_addr()?)?;
        writer.set_nodelay(true)?;
        loop {
            // Another program may have connected first.
            let (reader, peer) = listener.accept()?;
            if peer == writer.local_addr()? {
                return Ok((reader, writer));
            }
        }
    }

    pub(crate) fn descriptor(stream: &Stream) -> Descriptor {
        stream.as_raw_socket()
    }
}
