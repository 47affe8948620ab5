//! A member for tests.

use std::net::{Ipv4Addr, SocketAddr};

use placement::tokens::TOKENS;
use placement::{Member, MemberState, Role};

/// An active generator with all its tokens, without a zone.
pub(crate) fn generator(number: u64) -> Member {
    Member {
        id: format!("generator-{number}").into(),
        incarnation: 1,
        role: Role::Generator,
        state: MemberState::Active,
        zone: "".into(),
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 9095)),
        token_seed: number.wrapping_mul(0x9e37_79b9_7f4a_7c15),
        tokens: TOKENS,
        version: "1.0.0".into(),
        is_alive: true,
    }
}
