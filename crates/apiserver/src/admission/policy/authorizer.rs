//! The `authorizer` variable of expressions: checks the permissions of the user who sent the request.

use std::rc::Rc;

use stead_api::User;
use stead_cel::{Error, ExternalValue, Result, Value};
use stead_store::Snapshot;

use crate::admission::attributes::Attributes as AdmissionAttributes;
use crate::auth::access;
use crate::auth::attributes::Attributes;

/// One step of a check such as `authorizer.group('apps').resource('deployments').check('get').allowed()`.
#[derive(Clone)]
pub(super) struct Question<'a> {
    snapshot: &'a Snapshot,
    user: Rc<User>,
    asked: CheckStage,
    /// What `requestResource` is.
    request: ResultType,
}

#[derive(Clone, Default)]
struct ResultType {
    group: String,
    resource: String,
    subresource: String,
    namespace: String,
    name: String,
}

#[derive(Clone)]
enum CheckStage {
    Nothing,
    Path(String),
    Group(String),
    Resource(ResultType),
    Decision(std::result::Result<(), String>),
}

pub(super) fn of<'a>(snapshot: &'a Snapshot, attributes: &AdmissionAttributes) -> Question<'a> {
    let request = ResultType {
        group: attributes.kind.group.into(),
        resource: attributes.kind.plural.into(),
        subresource: attributes.subresource.into(),
        namespace: attributes.namespace.into(),
        name: attributes.name.into(),
    };
    Question { snapshot, user: Rc::new((*attributes.request.user).clone()), asked: CheckStage::Nothing, request }
}

impl<'a> Question<'a> {
    fn next(&self, asked: CheckStage) -> Value<'a> {
        Value::External(Rc::new(Question { asked, ..self.clone() }))
    }

    fn check(&self, verb: &str) -> Option<Value<'a>> {
        let wanted = match &self.asked {
            CheckStage::Path(path) => Attributes { verb, path, ..Attributes::default() },
            CheckStage::Resource(wanted) => Attributes {
                verb,
                group: &wanted.group,
                resource: &wanted.resource,
                subresource: &wanted.subresource,
                namespace: &wanted.namespace,
                name: &wanted.name,
                path: "",
                field_selector: "",
            },
            _ => return None,
        };
        Some(self.next(CheckStage::Decision(access::allowed(self.snapshot, &self.user, &wanted))))
    }

    fn with(&self, change: impl FnOnce(&mut ResultType)) -> Option<Value<'a>> {
        let mut wanted = match &self.asked {
            CheckStage::Resource(wanted) => wanted.clone(),
            CheckStage::Group(group) => ResultType { group: group.clone(), ..ResultType::default() },
            _ => return None,
        };
        change(&mut wanted);
        Some(self.next(CheckStage::Resource(wanted)))
    }

    fn answer(&self, function: &str, args: &[&str]) -> Option<Value<'a>> {
        let owned = |text: &str| text.to_owned();
        match (function, args, &self.asked) {
            ("path", [path], CheckStage::Nothing) => Some(self.next(CheckStage::Path(owned(path)))),
            ("group", [group], CheckStage::Nothing) => Some(self.next(CheckStage::Group(owned(group)))),
            ("serviceAccount", [namespace, name], CheckStage::Nothing) => {
                let groups = [
                    "system:serviceaccounts".to_owned(),
                    format!("system:serviceaccounts:{namespace}"),
                    "system:authenticated".into(),
                ];
                let name = format!("system:serviceaccount:{namespace}:{name}");
                let user = User { name, groups: groups.into(), ..User::default() };
                Some(Value::External(Rc::new(Question { user: Rc::new(user), ..self.clone() })))
            }
            ("resource", [resource], CheckStage::Group(_)) => self.with(|wanted| wanted.resource = owned(resource)),
            ("subresource", [name], CheckStage::Resource(_)) => self.with(|wanted| wanted.subresource = owned(name)),
            ("namespace", [name], CheckStage::Resource(_)) => self.with(|wanted| wanted.namespace = owned(name)),
            ("name", [name], CheckStage::Resource(_)) => self.with(|wanted| wanted.name = owned(name)),
            // RBAC ignores selectors.
            ("fieldSelector" | "labelSelector", [_], CheckStage::Resource(_)) => self.with(|_| {}),
            ("check", [verb], _) => self.check(verb),
            ("allowed", [], CheckStage::Decision(decision)) => Some(decision.is_ok().into()),
            ("reason", [], CheckStage::Decision(decision)) => Some(decision.clone().err().unwrap_or_default().into()),
            ("errored", [], CheckStage::Decision(_)) => Some(false.into()),
            ("error", [], CheckStage::Decision(_)) => Some(String::new().into()),
            _ => None,
        }
    }
}

impl<'a> ExternalValue<'a> for Question<'a> {
    fn call(&self, function: &str, args: &[Value<'a>]) -> Option<Result<Value<'a>>> {
        let mut texts = Vec::with_capacity(args.len());
        for arg in args {
            match arg {
                Value::String(text) => texts.push(&**text),
                _ => return Some(Err(Error::failed("no such overload"))),
            }
        }
        self.answer(function, &texts).map(Ok)
    }

    fn field(&self, name: &str) -> Option<Result<Value<'a>>> {
        let is_known = name == "requestResource" && matches!(self.asked, CheckStage::Nothing);
        is_known.then(|| Ok(self.next(CheckStage::Resource(self.request.clone()))))
    }
}
