//! How the two ends of a fanout connection agree on numbering, by a property of ZMTP's handshake (WIRE.md).

/// Whether one end of a channel numbers its records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Numbering {
    /// Never. This also stands for a peer that says nothing.
    #[default]
    Off,
    /// On each connection whose other end wants that too.
    ByAgreement,
    Always,
}

/// What an end says of itself in the handshake.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Terms {
    pub numbering: Numbering,
    /// Whether it is a publisher that retains records.
    pub retains: bool,
}

impl Terms {
    pub(crate) const NONE: Self = Self { numbering: Numbering::Off, retains: false };

    /// Returns the value of the property, if it is sent.
    pub(super) fn to_property(self) -> Option<&'static [u8]> {
        let value = match self.numbering {
            Numbering::Off => return None,
            Numbering::ByAgreement => b"1R",
            Numbering::Always => b"2R",
        };
        Some(&value[..=usize::from(self.retains)])
    }

    /// A later release may append to the value. One with another beginning counts as none.
    pub(super) fn of_property(value: &[u8]) -> Self {
        let numbering = match value.first() {
            Some(b'1') => Numbering::ByAgreement,
            Some(b'2') => Numbering::Always,
            _ => return Self::NONE,
        };
        Self { numbering, retains: value.contains(&b'R') }
    }
}

/// What a publisher sends on one connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    /// The records of a plain PUB socket, and beacons.
    #[default]
    Classic,
    /// Envelopes that are the same for all subscribers, and the counts of all topics with each beacon.
    Numbered,
    /// Envelopes, with or without a number, and only the counts that this subscriber lacks.
    Agreed,
}

impl Format {
    /// Returns what a publisher sends to a subscriber.
    pub(crate) fn sent(publisher: Numbering, subscriber: Numbering) -> Self {
        match (publisher, subscriber) {
            (Numbering::Always, _) => Self::Numbered,
            (Numbering::Off, _) | (_, Numbering::Off) => Self::Classic,
            (Numbering::ByAgreement, _) => Self::Agreed,
        }
    }

    /// Returns what a subscriber expects. A publisher that says nothing may be numbered all the same.
    pub(crate) fn expected(publisher: Numbering, subscriber: Numbering) -> Self {
        match (publisher, subscriber) {
            (_, Numbering::Off) => Self::Classic,
            (Numbering::Off, Numbering::Always) => Self::Numbered,
            _ => Self::sent(publisher, subscriber),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Format::{self, Agreed, Classic, Numbered};
    use super::Numbering::{Always, ByAgreement, Off};
    use super::Terms;

    #[test]
    fn the_ends_differ_only_if_one_always_numbers_and_the_other_never() {
        let table = [
            (Off, Off, Classic, Classic),
            (Off, ByAgreement, Classic, Classic),
            (Off, Always, Classic, Numbered),
            (ByAgreement, Off, Classic, Classic),
            (ByAgreement, ByAgreement, Agreed, Agreed),
            (ByAgreement, Always, Agreed, Agreed),
            (Always, Off, Numbered, Classic),
            (Always, ByAgreement, Numbered, Numbered),
            (Always, Always, Numbered, Numbered),
        ];
        for (publisher, subscriber, sent, expected) in table {
            assert_eq!(
                (Format::sent(publisher, subscriber), Format::expected(publisher, subscriber)),
                (sent, expected)
            );
        }
    }

    #[test]
    fn the_property_is_read_back_and_an_unknown_value_counts_as_none() {
        for (numbering, retains) in [(Off, false), (ByAgreement, false), (ByAgreement, true), (Always, true)]
        {
            let terms = Terms { numbering, retains };
            assert_eq!(Terms::of_property(terms.to_property().unwrap_or_default()), terms);
        }
        assert_eq!([b"1+", b"3R"].map(|value| Terms::of_property(value).numbering), [ByAgreement, Off]);
    }
}
