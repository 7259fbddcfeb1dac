//! Address conflict detection (RFC 5227) for one address that a machine was given. Times are since any fixed moment.
//!
//! An address that is new to the cluster is probed (2.1) and announced twice (2.3). One in use is defended for as long
//! as the leader confirms it (2.4 c), and given up at the first conflict without a leader (2.4 a). A takeover deviates:
//! it does not probe, because the address was the cluster's a moment ago and its last holder may still answer.

use std::time::Duration;

const PROBE_WAIT: Duration = Duration::from_secs(1);
const PROBE_NUM: u8 = 3;
const PROBE_MIN: Duration = Duration::from_secs(1);
const PROBE_MAX: Duration = Duration::from_secs(2);
const ANNOUNCE_WAIT: Duration = Duration::from_secs(2);
const ANNOUNCE_NUM: u8 = 2;
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_CONFLICTS: u32 = 10;
const RATE_LIMIT_INTERVAL: Duration = Duration::from_secs(60);
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);

/// The last holder may use the address for this long after a takeover. The announcements outlast that.
const OVERLAP: Duration = Duration::from_secs(10);
const TAKEOVER_ANNOUNCE_NUM: u8 = 6;
const RETRY: Duration = Duration::from_secs(5);
/// A conflict about an address in use is reported for this long after its last packet.
const CONFLICT_MEMORY: Duration = Duration::from_secs(600);

pub type Mac = [u8; 6];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packet {
    Probe,
    Announcement,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Probing { probes_left: u8 },
    Held { announcements_left: u8 },
}

#[derive(Clone, Debug)]
pub struct Claim {
    phase: Phase,
    due: Duration,
    conflicts: u32,
    rival: Option<Mac>,
    rival_heard_at: Duration,
    overlap_until: Duration,
    may_defend_at: Duration,
}

impl Claim {
    /// `chance` is a random number from 0 to 1.
    pub fn probing(now: Duration, chance: f32) -> Claim {
        Claim {
            phase: Phase::Probing { probes_left: PROBE_NUM },
            due: now + PROBE_WAIT.mul_f32(chance),
            conflicts: 0,
            rival: None,
            rival_heard_at: now,
            overlap_until: now,
            may_defend_at: now,
        }
    }

    /// For an address that this machine has probed, or has held all along.
    pub fn held(now: Duration) -> Claim {
        Claim { phase: Phase::Held { announcements_left: ANNOUNCE_NUM }, ..Claim::probing(now, 0.0) }
    }

    pub fn taken_over(now: Duration) -> Claim {
        let phase = Phase::Held { announcements_left: TAKEOVER_ANNOUNCE_NUM };
        Claim { phase, overlap_until: now + OVERLAP, ..Claim::held(now) }
    }

    pub fn is_held(&self) -> bool {
        matches!(self.phase, Phase::Held { .. })
    }

    /// The other host that uses the address.
    pub fn rival(&self) -> Option<Mac> {
        self.rival
    }

    /// For a link that was divided: hosts of the other part may know another holder.
    pub fn announce_again(&mut self, now: Duration) {
        if let Phase::Held { announcements_left } = &mut self.phase {
            *announcements_left = ANNOUNCE_NUM.max(*announcements_left);
            self.overlap_until = now + OVERLAP;
            if now < self.rival_heard_at + OVERLAP {
                self.rival = None;
            }
        }
    }

    /// Another host probes for the address. If it is held, the kernel answers.
    pub fn hear_probe(&mut self, now: Duration, from: Mac) {
        if !self.is_held() {
            self.hear_use(now, from, true);
        }
    }

    /// Another host has sent an ARP packet from the address.
    pub fn hear_use(&mut self, now: Duration, from: Mac, has_leader: bool) -> Option<Packet> {
        let defends = self.is_held() && has_leader;
        if defends && now < self.overlap_until {
            return self.defend(now);
        }
        self.rival = Some(from);
        self.rival_heard_at = now;
        if defends {
            return self.defend(now);
        }
        if !matches!(self.phase, Phase::Probing { probes_left: PROBE_NUM }) {
            self.conflicts += 1;
        }
        self.phase = Phase::Probing { probes_left: PROBE_NUM };
        self.due = now + if self.conflicts < MAX_CONFLICTS { RETRY } else { RATE_LIMIT_INTERVAL };
        None
    }

    fn defend(&mut self, now: Duration) -> Option<Packet> {
        if now < self.may_defend_at {
            return None;
        }
        self.may_defend_at = now + DEFEND_INTERVAL;
        Some(Packet::Announcement)
    }

    /// The packet that is due. All that was received until `now` has to be heard first.
    pub fn step(&mut self, now: Duration, chance: f32) -> Option<Packet> {
        if now >= self.rival_heard_at + CONFLICT_MEMORY {
            self.rival = None;
        }
        if now < self.due {
            return None;
        }
        match &mut self.phase {
            Phase::Probing { probes_left: 0 } => {
                *self = Claim::held(now);
                self.step(now, chance)
            }
            Phase::Probing { probes_left } => {
                *probes_left -= 1;
                let pause = PROBE_MIN + (PROBE_MAX - PROBE_MIN).mul_f32(chance);
                self.due = now + if *probes_left == 0 { ANNOUNCE_WAIT } else { pause };
                Some(Packet::Probe)
            }
            Phase::Held { announcements_left: 0 } => None,
            Phase::Held { announcements_left } => {
                *announcements_left -= 1;
                self.due = now + ANNOUNCE_INTERVAL;
                Some(Packet::Announcement)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Packet::{Announcement, Probe};
    use super::*;

    const NAS: Mac = [2; 6];

    fn at(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    fn sent(claim: &mut Claim, seconds: std::ops::Range<u64>) -> Vec<(u64, Packet)> {
        seconds.filter_map(|second| Some((second, claim.step(at(second), 1.0)?))).collect()
    }

    #[test]
    fn a_free_address_is_probed_and_announced_and_then_all_is_quiet() {
        let mut claim = Claim::probing(at(0), 1.0);
        assert_eq!(sent(&mut claim, 0..7), [(1, Probe), (3, Probe), (5, Probe)]);
        assert!(!claim.is_held());
        assert_eq!(sent(&mut claim, 7..999), [(7, Announcement), (9, Announcement)]);
        claim.hear_probe(at(999), NAS);
        assert!(claim.is_held() && claim.rival().is_none());
    }

    #[test]
    fn the_address_of_another_host_is_taken_only_when_that_has_gone() {
        let mut claim = Claim::probing(at(0), 0.0);
        let mut probes = Vec::new();
        for second in 0..200 {
            if let Some(packet) = claim.step(at(second), 0.0) {
                assert_eq!(packet, Probe);
                assert_eq!(claim.hear_use(at(second), NAS, true), None);
                probes.push(second);
            }
        }
        assert_eq!(probes[8..], [40, 45, 105, 165]);
        assert_eq!(claim.rival(), Some(NAS));
        sent(&mut claim, 200..240);
        assert!(claim.is_held() && claim.rival().is_none());
    }

    #[test]
    fn a_holder_defends_once_in_ten_seconds_and_only_with_a_leader() {
        let mut claim = Claim::taken_over(at(0));
        assert_eq!(sent(&mut claim, 0..1), [(0, Announcement)]);
        claim.hear_use(at(1), NAS, true);
        assert_eq!(claim.rival(), None, "that may be the last holder");
        let defences: Vec<u64> = (2..30).filter(|second| claim.hear_use(at(*second), NAS, true).is_some()).collect();
        assert_eq!(defences, [11, 21]);
        assert_eq!(claim.rival(), Some(NAS));
        assert_eq!(claim.hear_use(at(40), NAS, false), None);
        assert!(!claim.is_held());
    }
}
