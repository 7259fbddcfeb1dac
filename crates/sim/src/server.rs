//! The server: a control plane, a disk, and the published state.
//!
//! It drives the same write loop as the real server. Slices get random budgets and take time, and commits overlap with
//! them and may fail. A crash loses the control plane and all waiting requests. The batch in flight is written
//! completely or not at all.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use stead_api::{Key, KindName, Request, Status};
use stead_apiserver::{Bootstrap, Cluster, Head, Reply, is_read, serve_read};
use stead_node::Input;
use stead_plane::write_loop::{Attempt, Output};
use stead_plane::{Batch, Plane, WRITE_COST, WriteLoop};
use stead_store::Record;

use crate::Sabotage;
use crate::checks::{self, Verdict, disk, machines, violated};
use crate::parts::{Disk, From, Sender, Waiting};
use crate::world::{Message, World, after};

pub type LoopInput = stead_plane::write_loop::Input<Sender>;

/// How long the server works on one write.
const WRITE_TIME: SignedDuration = SignedDuration::from_micros(200);

pub fn cluster() -> Cluster {
    Cluster {
        service_cidr: "10.96.0.0/16".parse().expect("a range"),
        pod_cidr: "172.20.0.0/16".parse().expect("a range"),
        service_cidr_v6: None,
        // Room for two, so that others wait.
        balancer_cidrs: vec!["10.64.0.0/30".parse().expect("a range")],
        node_ports: 30000..=32767,
        has_service_accounts: true,
        sandbox: None,
        domain: "cluster.local".into(),
        ca_pem: "CA".into(),
    }
}

pub fn facts() -> Bootstrap {
    Bootstrap {
        api_address: Ipv4Addr::new(192, 0, 2, 1),
        more_api_addresses: Vec::new(),
        listen_addresses: Vec::new(),
        api_port: 6443,
        dns_ip: Ipv4Addr::new(10, 96, 0, 10),
        front_proxy_ca: "FRONT".into(),
        tells_usage: true,
    }
}

fn records(disk: &Disk) -> Vec<Record> {
    disk.objects.iter().map(|(key, json)| Record { key: key.clone(), json: json.clone() }).collect()
}

/// The body of a reply, or its error, as the real server passes them to agents.
pub fn flat(reply: Reply) -> Result<Bytes, Status> {
    let reply = match reply {
        Reply::Sign(plan) => plan.signed("a-token"),
        other => other,
    };
    match reply.status() {
        Some(status) => Err(status.clone()),
        None => Ok(reply.flat().1.into()),
    }
}

impl World {
    pub fn start_server(&mut self) -> Verdict {
        let seed = self.rng.word();
        let revision = self.server.disk.revision;
        self.say(&format!("the server starts at revision {revision}"));
        disk::remembered(revision, self.server.told)?;
        let restore = || {
            let records = records(&self.server.disk);
            if self.sabotage == Sabotage::Idle && !self.faults && self.server.life > 0 {
                return Plane::restore_with(&[], seed, cluster(), revision, records);
            }
            Plane::restore(seed, cluster(), revision, records)
        };
        let plane = restore();
        let mut plane = match plane {
            Ok(plane) => plane,
            Err(error) => return violated(&checks::FOLD, format!("the records do not restore: {error}")),
        };
        plane.keep_history(self.events_kept);
        // With small budgets a start takes many slices, and plans have room for few actions.
        self.server.budget_max = [4, 16, 128, 128][(seed % 4) as usize] * WRITE_COST;
        plane.set_slice(self.server.budget_max);
        let head = plane.head();
        disk::fold(&head.store.snapshot, &head.registry, records(&self.server.disk), revision)?;
        disk::named(&plane.plans_left())?;
        self.server.restored = revision;
        let batch = plane.bootstrap(self.clock(), &facts());
        self.server.write_loop = Some(WriteLoop::committing_first_batch(plane));
        self.server.was_at_rest = false;
        self.write_to_disk(&batch);
        let outputs = self.step_loop(LoopInput::Committed(Box::new(batch)));
        self.carry_out(outputs, true)
    }

    /// Crashes the server. Waiting clients get a connection error.
    pub fn crash_server(&mut self, may_keep: bool) -> Verdict {
        self.crashes += 1;
        self.say("the server crashes");
        let given_up = self.step_loop(LoopInput::Deposed).into_iter();
        let applied =
            given_up.filter_map(|output| if let Output::Reply(sender, _) = output { Some(sender) } else { None });
        let waiting = applied.chain(self.server.write_loop.take().into_iter().flat_map(WriteLoop::into_unserved));
        self.server.life += 1;
        (self.server.alarm, self.server.has_outage) = (None, false);
        if let Some((batch, _)) = self.server.in_flight.take()
            && may_keep
            && !self.is_disk_full()
            && self.rng.percent(50)
        {
            self.say("the batch under way is on disk");
            self.write_to_disk(&batch);
            let keys: Vec<Key> = batch.keys().cloned().collect();
            self.judge_commit(&batch.synced().head, &keys)?;
        }
        if self.sabotage == Sabotage::LoseLastBatch
            && let Some((objects, revision)) = self.server.before_last.take()
        {
            self.server.disk = Disk { objects, revision };
        }
        for sender in waiting {
            self.answer(&sender, Err(Status::unavailable("the connection broke")));
        }
        let most = if self.rng.percent(20) { 8000 } else { 400 };
        let wait = self.rng.millis(10, most);
        let life = self.server.life;
        self.send_in(wait, Message::ServerStart(life));
        Ok(())
    }

    pub fn request_arrives(&mut self, sender: Sender, request: Request) -> Verdict {
        self.say(&format!("{:?} asks {:?} {}", sender.from, request.verb, show_target(&request)));
        if self.server.write_loop.is_none() {
            self.answer(&sender, Err(Status::unavailable("the server is down")));
            return Ok(());
        }
        if is_read(&request) {
            let reply = serve_read(&self.server.head, self.clock(), &request);
            self.answer(&sender, flat(reply));
            return Ok(());
        }
        self.tell_server(LoopInput::Request(Box::new(request), sender))
    }

    pub fn plane(&self) -> Option<&Plane> {
        self.server.write_loop.as_ref().map(WriteLoop::plane)
    }

    pub fn server_wakes(&mut self, at: Timestamp) -> Verdict {
        if self.server.alarm.take_if(|alarm| *alarm == at).is_none() {
            return Ok(());
        }
        let spent = |world: &World| world.plane().map_or(0, Plane::spent);
        let (before, budget) = (spent(self), 1 + self.rng.below(self.server.budget_max));
        let outputs = self.step_loop(LoopInput::Tick { budget });
        let cost = spent(self) - before;
        self.say(&format!("a slice costs {cost} of {budget}"));
        if cost < budget.min(WRITE_COST) {
            self.count_wake("the server")?;
        }
        self.server.busy_until = after(self.now, WRITE_TIME.mul_f64(cost as f64 / WRITE_COST as f64));
        self.check_plane()?;
        self.carry_out(outputs, false)
    }

    pub fn tell_server(&mut self, input: LoopInput) -> Verdict {
        let outputs = self.step_loop(input);
        self.carry_out(outputs, false)
    }

    fn step_loop(&mut self, input: LoopInput) -> Vec<Output<Sender>> {
        let now = self.clock();
        self.server.write_loop.as_mut().map(|write_loop| write_loop.step(now, input)).unwrap_or_default()
    }

    fn carry_out(&mut self, outputs: Vec<Output<Sender>>, is_start: bool) -> Verdict {
        for output in outputs {
            match output {
                Output::Commit(batch, attempt) => self.begin_commit(batch, attempt)?,
                Output::Publish(head, keys) => self.publish(*head, &keys, is_start)?,
                Output::Reply(sender, reply) => self.reply(&sender, reply)?,
                Output::CallForRequest(plan, sender) => {
                    let sender = sender.unwrap_or(Sender { from: From::Nobody, loses_reply: false });
                    self.call_out(Waiting::Request(sender, plan));
                }
                Output::CallForController(id, review) => self.call_out(Waiting::Own(id, *review)),
                Output::Effect(effect) => self.perform_effect(&effect),
                Output::Measure => self.measure(),
                Output::Outage(why) => self.server.has_outage = why.is_some(),
                Output::Stopped => return violated(&checks::HEALTHY, "the write loop stops by itself"),
            }
        }
        self.set_alarm();
        Ok(())
    }

    fn begin_commit(&mut self, batch: Box<Batch>, attempt: Attempt) -> Verdict {
        if self.server.in_flight.is_some() {
            return violated(&checks::DURABLE, "two batches are being committed at once");
        }
        if attempt == Attempt::First {
            self.server.was_at_rest = self.is_plane_idle_for(SignedDuration::ZERO);
        }
        if !batch.has_writes() {
            return self.tell_server(LoopInput::Committed(batch));
        }
        self.say(&format!("a batch of {} writes up to revision {}: {attempt:?}", batch.keys().len(), batch.revision()));
        self.server.in_flight = Some((batch, attempt));
        let wait =
            if self.faults && self.rng.percent(2) { self.rng.millis(100, 3000) } else { self.rng.micros(200, 4000) };
        self.send_in(wait, Message::Synced(self.server.life));
        Ok(())
    }

    pub fn synced(&mut self, life: u64) -> Verdict {
        let Some((batch, attempt)) = self.server.in_flight.take_if(|_| life == self.server.life) else { return Ok(()) };
        let has_reserve = attempt == Attempt::WithReserve && self.rng.percent(50);
        if self.is_disk_full() && !has_reserve {
            self.say("the disk is full");
            return self.tell_server(LoopInput::Failed(batch, "the disk is full".into()));
        }
        self.write_to_disk(&batch);
        self.tell_server(LoopInput::Committed(batch))
    }

    fn is_disk_full(&self) -> bool {
        self.server.full_until.is_some_and(|until| self.now < until)
    }

    fn write_to_disk(&mut self, batch: &Batch) {
        if self.sabotage == Sabotage::LoseLastBatch {
            self.server.before_last = Some((self.server.disk.objects.clone(), self.server.disk.revision));
        }
        for (key, json) in batch.writes() {
            match json {
                Some(json) => self.server.disk.objects.insert(key, json),
                None => self.server.disk.objects.remove(&key),
            };
        }
        self.server.disk.revision = batch.revision();
    }

    fn judge_commit(&mut self, head: &Head, keys: &[Key]) -> Verdict {
        let kinds: BTreeSet<KindName> = keys.iter().map(|key| key.kind).collect();
        if self.trace.is_loud {
            self.show_events(head, &kinds)?;
        }
        self.ledger.advance(head, &kinds, self.clock())?;
        if self.server.was_at_rest {
            self.ledger.rest(&kinds)?;
        }
        machines::gone_when_removed(self.nodes.iter().map(|node| &node.machine.fake), &self.ledger)
    }

    fn is_plane_idle_for(&self, span: SignedDuration) -> bool {
        self.plane().is_some_and(|plane| plane.wake_at().is_none_or(|at| after(self.clock(), span) < at))
    }

    /// Summed and Level between two slices. Both read everything, so only some runs check them, and not after every
    /// slice.
    fn check_plane(&mut self) -> Verdict {
        let is_due = self.checks_plane && self.rng.percent(10);
        let Some(plane) = self.plane().filter(|plane| is_due && !plane.is_starting() && !plane.index().is_recounting())
        else {
            return Ok(());
        };
        disk::summed(plane.index(), &plane.head().store.snapshot)?;
        // A status that changes all the time is written a little later.
        let left =
            if self.is_plane_idle_for(SignedDuration::from_millis(100)) { plane.plans_left() } else { Vec::new() };
        // A node that returns may report a ready pod before its own status. That must not wake the node controller.
        left.iter().find(|(controller, ..)| *controller != "node-controller").map_or(
            Ok(()),
            |(controller, key, plan)| {
                violated(&checks::LEVEL, format!("nothing wakes {controller} for {key}: {plan:?}"))
            },
        )
    }

    /// Prints every write before it is checked, with `--trace`.
    fn show_events(&self, head: &Head, kinds: &BTreeSet<KindName>) -> Verdict {
        for event in self.ledger.news(head, kinds)? {
            let meta = &event.object.meta;
            let owners: Vec<&str> =
                meta.owner_references.iter().map(|owner| owner.uid.get(..8).unwrap_or("")).collect();
            println!(
                "    {} {} {} uid={} generation={} deleting={:?} finalizers={:?} owners={owners:?}",
                event.revision(),
                event.change().name(),
                event.key(),
                meta.uid.get(..8).unwrap_or(""),
                meta.generation,
                meta.deletion_grace_period_seconds(),
                meta.finalizers,
            );
        }
        Ok(())
    }

    fn publish(&mut self, head: Head, keys: &[Key], is_start: bool) -> Verdict {
        if keys.is_empty() && !is_start {
            return Ok(());
        }
        self.judge_commit(&head, keys)?;
        disk::durable(&head.store.snapshot, &self.server.disk.objects, self.server.disk.revision)?;
        self.server.told = head.store.snapshot.revision();
        self.server.head = head;
        for node in 0..self.nodes.len() {
            self.send_head(node, (!is_start).then(|| keys.to_vec()));
        }
        Ok(())
    }

    fn reply(&mut self, sender: &Sender, reply: Reply) -> Verdict {
        let answer = flat(reply);
        match &answer {
            Ok(body) => disk::answered(body, self.server.told)?,
            Err(status) if status.code < 500 || self.server.has_outage && matches!(status.code, 503 | 504) => {}
            Err(status) if status.code == 504 && self.has_clock_just_jumped() => {}
            Err(status) => return violated(&checks::HEALTHY, format!("a write was answered with {status:?}")),
        }
        self.answer(sender, answer);
        Ok(())
    }

    pub fn answer(&mut self, sender: &Sender, answer: Result<Bytes, Status>) {
        let (node, life, id) = match (sender.from, &answer) {
            (From::Agent { node, life, id }, _) => (node, life, id),
            (From::User, Err(status)) => return self.say(&format!("the user is refused: {}", status.message)),
            (From::User | From::Nobody, _) => return,
        };
        let (answer, wait) = if sender.loses_reply {
            (Err(Status::timeout("no answer came")), self.rng.millis(500, 8000))
        } else {
            (answer, self.rng.micros(50, 2000))
        };
        self.send_in(wait, Message::Input(node, life, Box::new(Input::Reply(id, answer))));
    }

    fn set_alarm(&mut self) {
        let Some(at) = self.server.write_loop.as_ref().and_then(|write_loop| write_loop.wake_at(self.clock())) else {
            self.server.alarm = None;
            return;
        };
        let at = self.when(at).max(self.server.busy_until);
        if self.server.alarm != Some(at) {
            self.server.alarm = Some(at);
            self.send(at, Message::ServerWake(at));
        }
    }
}

pub fn show_target(request: &Request) -> String {
    let Some(r) = request.resource() else { return String::new() };
    let parts = [&r.plural, &r.namespace, &r.name, &r.subresource];
    parts.into_iter().filter(|part| !part.is_empty()).map(|part| part.as_str()).collect::<Vec<_>>().join("/")
}
