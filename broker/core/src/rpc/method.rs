//! The name and the types of a call, from which both sides encode and decode.

use super::Packet;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;

pub(crate) trait Method {
    const NAME: &str;
    type Request;
    /// The first part of a reply.
    type Reply;

    /// The start of a call.
    fn call() -> Packet {
        let mut packet = Packet::default();
        packet.push(Self::NAME);
        packet
    }

    fn put_request(call: &mut Packet, request: &Self::Request)
    where
        Self::Request: Serialize,
    {
        call.push_json(request);
    }

    fn take_request(call: &mut Packet) -> io::Result<Self::Request>
    where
        Self::Request: DeserializeOwned,
    {
        call.take_json()
    }

    fn reply(reply: &Self::Reply) -> Packet
    where
        Self::Reply: Serialize,
    {
        Packet::of(reply)
    }

    fn take_reply(reply: &mut Packet) -> io::Result<Self::Reply>
    where
        Self::Reply: DeserializeOwned,
    {
        reply.take_json()
    }
}

/// Makes a [`Method`] of each line, and an enum of all, so that a server's match is exhaustive.
macro_rules! methods {
    ($all:ident: $($(#[$doc:meta])* $method:ident = $name:literal, $request:ty => $reply:ty;)+) => {
        $(
            $(#[$doc])*
            pub(super) enum $method {}

            impl $crate::rpc::Method for $method {
                const NAME: &str = $name;
                type Request = $request;
                type Reply = $reply;
            }
        )+

        #[derive(Clone, Copy, Debug)]
        pub(crate) enum $all {$($method,)+}

        impl $all {
            pub(crate) const NAMES: &[&str] = &[$($name,)+];

            pub(super) fn named(name: &[u8]) -> Option<Self> {
                Self::NAMES.iter().position(|of| of.as_bytes() == name).map(|at| [$(Self::$method,)+][at])
            }
        }
    };
}

pub(crate) use methods;
