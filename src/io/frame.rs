//! A frame that owns its bytes: one that libzmq has received, or a copy that a mesh node sends to itself.

#[cfg(all(unix, not(wakeful_no_libzmq)))]
pub(super) use zmq::Message as Frame;

#[cfg(any(windows, wakeful_no_libzmq))]
pub(super) use self::copy::Frame;

/// Without libzmq every frame is a copy. The methods are those of `zmq::Message`.
#[cfg(any(windows, wakeful_no_libzmq))]
#[expect(clippy::unused_self)]
mod copy {
    #[derive(Debug, Default)]
    pub(in crate::io) struct Frame(smallvec::SmallVec<u8, 32>);

    impl Frame {
        pub(in crate::io) fn new() -> Self {
            Self::default()
        }

        pub(in crate::io) fn get_more(&self) -> bool {
            false
        }

        pub(in crate::io) fn gets(&self, _property: &str) -> Option<&str> {
            None
        }
    }

    impl From<&[u8]> for Frame {
        fn from(bytes: &[u8]) -> Self {
            Self(smallvec::SmallVec::from(bytes))
        }
    }

    impl std::ops::Deref for Frame {
        type Target = [u8];

        fn deref(&self) -> &[u8] {
            &self.0
        }
    }
}
