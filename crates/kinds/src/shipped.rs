//! Custom resources that are served without being installed: the kinds of the Gateway API, snapshots of volumes, and
//! backups of sets.
//!
//! Guarantee: once a CustomResourceDefinition of the same name exists, its kind is served in place of the one here, and
//! objects stay. So the manifests and charts that bring these definitions can be applied and deleted as on any cluster.
//!
//! The data is made by `cargo xtask gateway`, `snapshots` and `group-snapshots`, and from the types in `stead.rs`.
//! Schemas are only decompressed when somebody uses a kind, so that a cluster without such objects has no memory for
//! them.

use std::io::{BufRead, BufReader};
use std::sync::{Arc, OnceLock};

use flate2::read::GzDecoder;
use stead_json::Value;

use crate::Kind;
use crate::registry::Compiled;

static DEFINITIONS: [&str; 4] = [
    include_str!("../../../schema/gateway.txt"),
    include_str!("../../../schema/snapshots.txt"),
    include_str!("../../../schema/group-snapshots.txt"),
    include_str!("../../../schema/backups.txt"),
];
/// For each file of definitions `plural<TAB>schema` lines, gzipped.
pub static SCHEMAS: [&[u8]; 4] = [
    include_bytes!("../../../schema/gateway.gz"),
    include_bytes!("../../../schema/snapshots.gz"),
    include_bytes!("../../../schema/group-snapshots.gz"),
    include_bytes!("../../../schema/backups.gz"),
];

/// One resource with all its versions, which have the same schema.
pub struct Shipped {
    pub kinds: Vec<Kind>,
    /// Its definition without metadata and schemas, as JSON.
    outline: &'static str,
    /// The file that has its schema.
    schemas: &'static [u8],
    compiled: OnceLock<Option<Compiled>>,
}

/// All of them.
pub fn all() -> &'static [Shipped] {
    static ALL: OnceLock<Vec<Shipped>> = OnceLock::new();
    ALL.get_or_init(|| {
        let mut all = Vec::new();
        for (file, schemas) in DEFINITIONS.iter().zip(SCHEMAS) {
            for outline in file.lines() {
                let Ok(definition) = serde_json::from_str(outline) else { continue };
                let kinds = Kind::of_crd(&definition).into_iter().map(|(kind, _)| kind).collect();
                all.push(Shipped { kinds, outline, schemas, compiled: OnceLock::new() });
            }
        }
        all
    })
}

pub(crate) fn find(kind: &Kind) -> Option<&'static Shipped> {
    all().iter().find(|one| one.kinds.iter().any(|own| own.storage == kind.storage && own.version == kind.version))
}

impl Shipped {
    /// The `spec` of its CustomResourceDefinition.
    pub fn spec(&self) -> Option<Value> {
        let mut spec = serde_json::from_str::<Value>(self.outline).ok()?["spec"].clone();
        let schema = self.schema()?;
        for version in spec["versions"].as_array_mut()?.iter_mut() {
            version["schema"]["openAPIV3Schema"] = Value::clone(&schema);
        }
        spec["conversion"]["strategy"] = "None".into();
        Some(spec)
    }

    /// The `openAPIV3Schema`, read anew each time: few ask for it, and it is large.
    pub(crate) fn schema(&self) -> Option<Arc<Value>> {
        let plural = self.kinds.first()?.plural;
        let lines = BufReader::new(GzDecoder::new(self.schemas)).lines().map_while(Result::ok);
        let found =
            lines.into_iter().find_map(|line| Some(line.strip_prefix(plural)?.strip_prefix('\t')?.to_owned()))?;
        serde_json::from_str(&found).ok().map(Arc::new)
    }

    pub(crate) fn compiled(&self) -> Option<&Compiled> {
        self.compiled.get_or_init(|| Compiled::of(&*self.schema()?)).as_ref()
    }
}

#[cfg(test)]
mod tests {
    use stead_api::{Errors, FieldPath};
    use stead_json::json;

    use super::*;
    use crate::Registry;

    /// What is wrong with an object of a shipped kind.
    fn faults(registry: &Registry, plural: &str, object: &Value) -> String {
        let kind = registry.find("gateway.networking.k8s.io", "v1", plural).unwrap();
        let schema = registry.schema(kind).unwrap();
        let mut errors = Errors::default();
        schema.validate_change(object, None, &FieldPath::default(), &mut errors);
        if let Some(rules) = registry.rules(kind) {
            rules.check(&schema, object, None, &mut errors, &mut Vec::new());
        }
        errors.0.iter().map(|error| format!("{error:?}\n")).collect()
    }

    #[test]
    fn every_schema_is_there_and_checks_its_kind() {
        let registry = Registry::with([]);
        let names: Vec<&str> = all().iter().flat_map(|one| &one.kinds).map(|kind| kind.plural).collect();
        assert_eq!(names.len(), 28, "{names:?}");
        for kind in all().iter().flat_map(|one| &one.kinds) {
            assert!(registry.schema(kind).is_some() && registry.custom_schema(kind).is_some(), "{}", kind.plural);
        }
        let listener = |name: &str, port: u16| json!({"name": name, "port": port, "protocol": "HTTP"});
        let gateway = |listeners: Vec<Value>| json!({"metadata": {"name": "web"}, "spec": {"gatewayClassName": "stead", "listeners": listeners}});
        assert_eq!(faults(&registry, "gateways", &gateway(vec![listener("a", 80), listener("b", 81)])), "");
        let twice = faults(&registry, "gateways", &gateway(vec![listener("a", 80), listener("b", 80)]));
        assert!(twice.contains("Combination of port, protocol and hostname must be unique"), "{twice}");
        let route = json!({"metadata": {"name": "web"}, "spec": {"rules": [{"matches": [{"path": {"type": "Exact", "value": "x"}}]}]}});
        let fault = faults(&registry, "httproutes", &route);
        assert!(fault.contains("value must be an absolute path"), "{fault}");
    }

    #[test]
    fn an_installed_definition_takes_the_place_of_the_shipped_one() {
        let definition = json!({"spec": {"group": "gateway.networking.k8s.io", "scope": "Namespaced",
            "names": {"plural": "gateways", "singular": "gateway", "kind": "Gateway"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
        let registry = Registry::with(Kind::of_crd(&definition));
        let gateway = registry.find("gateway.networking.k8s.io", "v1", "gateways").unwrap();
        assert_eq!(registry.custom_schema(gateway).as_deref(), Some(&json!({"type": "object"})));
        assert!(!registry.is_shipped(gateway));
        assert!(registry.find("gateway.networking.k8s.io", "v1beta1", "gateways").is_none());
        assert!(registry.find("gateway.networking.k8s.io", "v1beta1", "httproutes").is_some());
    }
}
