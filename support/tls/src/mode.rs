//! How a port treats encryption, and what follows from that. Pure.

use std::str::FromStr;

use strum::IntoStaticStr;

/// How a port treats encryption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Mode {
    /// Plain connections only.
    #[default]
    Off,
    /// Both on the same port; TLS wherever the other side supports it.
    Allow,
    /// Encrypted connections only.
    Require,
}

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WireProtocol {
    Plain,
    Tls,
}

impl Mode {
    /// All of them, weakest first.
    pub const ALL: [Self; 3] = [Self::Off, Self::Allow, Self::Require];

    /// Whether the port serves such a connection.
    #[must_use]
    pub const fn accepts(self, protocol: WireProtocol) -> bool {
        match protocol {
            WireProtocol::Plain => !matches!(self, Self::Require),
            WireProtocol::Tls => !matches!(self, Self::Off),
        }
    }

    /// How to call another node. `plain_lately`: a moment ago it spoke only plain text.
    #[must_use]
    pub const fn dial_protocol(self, was_plaintext: bool) -> WireProtocol {
        match self {
            Self::Off => WireProtocol::Plain,
            Self::Allow if was_plaintext => WireProtocol::Plain,
            Self::Allow | Self::Require => WireProtocol::Tls,
        }
    }
}

impl FromStr for Mode {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|mode| mode.into_str() == text).ok_or(())
    }
}

impl WireProtocol {
    /// Detects it from the first byte: a TLS handshake begins with its record type, which neither text nor a
    /// node's greeting does.
    #[must_use]
    pub const fn sniff(first: u8) -> Self {
        if first == 0x16 { Self::Tls } else { Self::Plain }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_rounds_of_restarts_never_part_the_nodes() {
        let steps = [(Mode::Off, Mode::Allow), (Mode::Allow, Mode::Require)];
        for (before, after) in steps {
            for (caller, called) in [(before, after), (after, before), (after, after)] {
                // A caller that may speak plain text does so if the other side has no TLS.
                let fits =
                    called.accepts(caller.dial_protocol(false)) || called.accepts(caller.dial_protocol(true));
                assert!(fits, "{caller:?} calls {called:?}");
            }
        }
    }

    #[test]
    fn who_requires_encryption_neither_takes_nor_speaks_plain() {
        assert!(!Mode::Require.accepts(WireProtocol::Plain));
        assert_eq!(Mode::Require.dial_protocol(true), WireProtocol::Tls);
        assert_eq!(
            (Mode::Off.dial_protocol(false), Mode::Off.accepts(WireProtocol::Tls)),
            (WireProtocol::Plain, false)
        );
        assert_eq!(
            (Mode::Allow.dial_protocol(false), Mode::Allow.dial_protocol(true)),
            (WireProtocol::Tls, WireProtocol::Plain)
        );
    }

    #[test]
    fn the_first_byte_distinguishes_tls_from_plain_text() {
        assert_eq!(WireProtocol::sniff(0x16), WireProtocol::Tls);
        for plain in [b"MHP\x01".as_slice(), b"GET / HTTP/1.1", b"PRI * HTTP/2.0"] {
            assert_eq!(WireProtocol::sniff(plain[0]), WireProtocol::Plain);
        }
    }

    #[test]
    fn words_are_read_as_they_are_written() {
        assert!(Mode::ALL.iter().all(|mode| mode.into_str().parse() == Ok(*mode)));
        assert_eq!("on".parse::<Mode>(), Err(()));
    }
}
