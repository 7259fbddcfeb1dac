//! The range of a cluster's load balancers, chosen at each start: a Service whose address is no longer in it gets
//! another one.

use anyhow::{Result, bail};
use stead_api::Cidr;
use stead_host::network::Use;

use super::{Config, Options, next_free};

const BALANCER_CIDR: &str = "10.64.0.0/24";
/// How many earlier ranges are remembered.
const EARLIER_MAX: usize = 16;

impl Config {
    /// Settles the range: that of the flag, else the one that the cluster has, else the first that nobody on this
    /// machine uses. `uses` has the machine's ranges with their interfaces, `taken` has those of clusters that are
    /// down, too. A cluster with the fresh id is new, or a copy whose original has the range.
    pub(super) fn with_balancers(
        mut self,
        options: &Options,
        uses: &[Use],
        taken: &[Cidr],
        fresh_id: &str,
    ) -> Result<Config> {
        if self.nodes == 0 && options.balancer_cidr.is_none() {
            // Nothing would answer there.
            return Ok(self);
        }
        if self.etcd.is_some() && self.id != fresh_id {
            // All servers have the range that the first one chose.
            return Ok(self);
        }
        let is_free = |range: &Cidr| self.is_free(*range, uses);
        let kept = self.balancer_cidrs.first().copied().filter(|_| self.id != fresh_id).filter(is_free);
        let range = match options.balancer_cidr {
            Some(asked) if !is_free(&asked) => bail!(
                "--load-balancer-cidr {asked} is in use: Services have {}, pods have {}, and `ip route` shows what else this machine uses",
                self.service_cidr,
                self.pod_cidr
            ),
            Some(asked) => asked,
            None => kept.unwrap_or_else(|| {
                let preferred = BALANCER_CIDR.parse().expect("our own constant is a range");
                next_free(preferred, &[taken, &[self.service_cidr, self.pod_cidr]].concat())
            }),
        };
        self.balancer_cidrs.retain(|known| *known != range);
        self.balancer_cidrs.insert(0, range);
        self.balancer_cidrs.truncate(EARLIER_MAX);
        Ok(self)
    }

    /// Whether nobody else has the range or a part of it. A larger range around it does no harm.
    fn is_free(&self, range: Cidr, uses: &[Use]) -> bool {
        let is_ours = |known: &Use| known.cluster().is_some_and(|id| self.id.starts_with(id)) || known.link.is_none();
        let is_hit = |known: &Use| known.range.prefix_len() >= range.prefix_len() && known.range.overlaps(range);
        let is_others = uses.iter().any(|known| is_hit(known) && !is_ours(known));
        !is_others && !self.service_cidr.overlaps(range) && !self.pod_cidr.overlaps(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(config: &Config) -> Vec<String> {
        config.balancer_cidrs.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_range_is_kept_until_somebody_else_has_it_or_a_flag_changes_it() {
        let none = Options { data_dir: "/nowhere".into(), ..Options::default() };
        let range = |text: &str| text.parse::<Cidr>().unwrap();
        let new = Config::settle(&none, &[], "abcdef").unwrap();
        let other = [range("10.64.0.0/24")];
        assert_eq!(ranges(&new.clone().with_balancers(&none, &[], &other, "abcdef").unwrap()), ["10.64.1.0/24"]);
        let config = new.with_balancers(&none, &[], &[], "abcdef").unwrap();
        assert_eq!(ranges(&config), ["10.64.0.0/24"]);
        let used_by = |link: &str| [Use { range: other[0], link: Some(link.into()) }];
        let again = |uses: &[Use]| config.clone().with_balancers(&none, uses, &other, "123456").unwrap();
        assert_eq!(ranges(&again(&used_by("st-abcdef"))), ["10.64.0.0/24"], "our own");
        assert_eq!(ranges(&again(&used_by("eth1"))), ["10.64.1.0/24", "10.64.0.0/24"]);
        let copy = Config { id: "bcdefa".into(), ..config.clone() }.with_balancers(&none, &[], &other, "bcdefa");
        assert_eq!(ranges(&copy.unwrap()), ["10.64.1.0/24", "10.64.0.0/24"]);
        let asks = |text: &str| Options { balancer_cidr: Some(range(text)), ..none.clone() };
        let asked = config.clone().with_balancers(&asks("10.9.0.0/28"), &[], &[], "123456").unwrap();
        assert_eq!(ranges(&asked), ["10.9.0.0/28", "10.64.0.0/24"]);
        let refusal = config.with_balancers(&asks("10.96.9.0/24"), &[], &[], "123456").unwrap_err().to_string();
        assert!(refusal.contains("Services have 10.96.0.0/16"), "{refusal}");
    }
}
