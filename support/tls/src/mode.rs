//! How a port treats encryption, and what follows from that. Pure.

use std::str::FromStr;

/// How a port treats encryption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
pub enum Spoken {
    /// Plain text.
    Plain,
    /// TLS.
    Tls,
}

impl Mode {
    /// All of them, weakest first.
    pub const ALL: [Self; 3] = [Self::Off, Self::Allow, Self::Require];

    /// Its name in settings and interfaces.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Allow => "allow",
            Self::Require => "require",
        }
    }

    /// Whether the port serves such a connection.
    #[must_use]
    pub const fn takes(self, spoken: Spoken) -> bool {
        match spoken {
            Spoken::Plain => !matches!(self, Self::Require),
            Spoken::Tls => !matches!(self, Self::Off),
        }
    }

    /// How to call another node. `plain_lately`: a moment ago it spoke only plain text.
    #[must_use]
    pub const fn dials(self, plain_lately: bool) -> Spoken {
        match self {
            Self::Off => Spoken::Plain,
            Self::Allow if plain_lately => Spoken::Plain,
            Self::Allow | Self::Require => Spoken::Tls,
        }
    }
}

impl FromStr for Mode {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|mode| mode.as_str() == text).ok_or(())
    }
}

impl Spoken {
    /// Detects it from the first byte: a TLS handshake begins with its record type, which neither text nor a node's greeting
    /// does.
    #[must_use]
    pub const fn of(first: u8) -> Self {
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
                let fits = called.takes(caller.dials(false)) || called.takes(caller.dials(true));
                assert!(fits, "{caller:?} calls {called:?}");
            }
        }
    }

    #[test]
    fn who_requires_encryption_neither_takes_nor_speaks_plain() {
        assert!(!Mode::Require.takes(Spoken::Plain));
        assert_eq!(Mode::Require.dials(true), Spoken::Tls);
        assert_eq!((Mode::Off.dials(false), Mode::Off.takes(Spoken::Tls)), (Spoken::Plain, false));
        assert_eq!((Mode::Allow.dials(false), Mode::Allow.dials(true)), (Spoken::Tls, Spoken::Plain));
    }

    #[test]
    fn the_first_byte_tells_them_apart() {
        assert_eq!(Spoken::of(0x16), Spoken::Tls);
        for plain in [b"MHP\x01".as_slice(), b"GET / HTTP/1.1", b"PRI * HTTP/2.0"] {
            assert_eq!(Spoken::of(plain[0]), Spoken::Plain);
        }
    }

    #[test]
    fn words_are_read_as_they_are_written() {
        assert!(Mode::ALL.iter().all(|mode| mode.as_str().parse() == Ok(*mode)));
        assert_eq!("on".parse::<Mode>(), Err(()));
    }
}
