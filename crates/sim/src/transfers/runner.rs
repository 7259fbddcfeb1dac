//! Runs the real jobs. Their calls take time, and their answers can get lost.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

use jiff::{SignedDuration, Timestamp};
use stead_api::{Key, Request};
use stead_store::Snapshot;
use stead_transfer::job::{Call, CallId, Input, Origin, Output, SessionId};
use stead_transfer::protocol::{Answer, Order};
use stead_transfer::{FailureKind, Job, Result, jobs};

use super::sessions::{Session, SessionKey};
use super::{Checked, World};

/// Each end of a connection gives up after this much silence.
pub const SILENCE_MAX: SignedDuration = SignedDuration::from_secs(30);

#[derive(Default)]
pub struct Runner {
    /// The machine of the leading server.
    pub leader: usize,
    pub requested: BTreeSet<Key>,
    pub jobs: Vec<RunningJob>,
    begun: u64,
}

pub struct RunningJob {
    pub key: Key,
    pub deposed: Option<Deposed>,
    number: u64,
    job: Job<()>,
    calls: BTreeMap<CallId, RunningCall>,
    machines: BTreeMap<SessionId, usize>,
}

/// The job of a server that has not yet noticed that another one leads, or whose connections have not yet timed out.
pub struct Deposed {
    /// The objects as that server has last seen them. A dead server has none.
    pub objects: Option<Snapshot>,
    pub until: Timestamp,
}

struct RunningCall {
    call: Call,
    arrival: Timestamp,
}

fn lost() -> stead_transfer::Failure {
    FailureKind::Unreachable.because("the connection has ended")
}

impl World {
    pub(super) fn run_jobs(&mut self) -> Checked {
        for key in std::mem::take(&mut self.runner.requested) {
            let own = self.runner.jobs.iter().filter(|job| job.deposed.is_none());
            if jobs::may_begin(&self.objects(), &key, own.map(|job| &job.key)) {
                self.begin_job(key);
            }
        }
        for mut job in std::mem::take(&mut self.runner.jobs) {
            if job.deposed.as_ref().is_none_or(|deposed| deposed.objects.is_some()) {
                self.step_job(&mut job, Input::Wake);
                self.deliver_calls(&mut job)?;
            }
            let is_over = job.deposed.as_ref().is_some_and(|deposed| deposed.until <= self.now);
            if job.job.take_outcome().is_none() && !is_over {
                self.runner.jobs.push(job);
                continue;
            }
            for session in job.machines.keys() {
                self.close(&job, *session);
            }
        }
        Ok(())
    }

    fn begin_job(&mut self, key: Key) {
        let node = self.machines[self.runner.leader].node.name.clone();
        let origin = Origin { nodes: [node.clone()].into(), host_name: node, random: self.rng.word() };
        self.runner.begun += 1;
        self.runner.jobs.push(RunningJob {
            job: jobs::of(origin, key.clone()),
            key,
            deposed: None,
            number: self.runner.begun,
            calls: BTreeMap::new(),
            machines: BTreeMap::new(),
        });
    }

    fn step_job(&mut self, job: &mut RunningJob, input: Input) {
        let stale = job.deposed.as_ref().and_then(|deposed| deposed.objects.clone());
        let mut answers = Vec::new();
        for output in job.job.step(self.now, stale.unwrap_or_else(|| self.objects()), input) {
            match output {
                Output::Call(id, call) => match *call {
                    Call::Write(request) => answers.push(Input::Answer(id, self.write_for(job, request))),
                    call => {
                        let delay = if self.has_faults && self.rng.percent(3) { 15_000 } else { 0 };
                        job.calls.insert(id, RunningCall { call, arrival: self.now + self.rng.millis(0, delay) });
                    }
                },
                Output::Cancel(id) => {
                    job.calls.remove(&id);
                }
                Output::Close(session) => self.close(job, session),
            }
        }
        for answer in answers {
            self.step_job(job, answer);
        }
    }

    /// A write may take place although it seems to fail.
    fn write_for(&mut self, job: &RunningJob, request: Request) -> Result<Answer> {
        if job.deposed.is_some() || self.has_faults && self.rng.percent(1) {
            return Err(FailureKind::Transient.because("this server does not lead"));
        }
        self.call(request).map_err(|status| FailureKind::Transient.because(status.message))?;
        if self.has_faults && self.rng.percent(1) {
            return Err(FailureKind::Transient.because("no reply came"));
        }
        Ok(Answer::Done)
    }

    fn close(&mut self, job: &RunningJob, id: SessionId) {
        if let Some(index) = job.machines.get(&id)
            && let Some(session) = self.machines[*index].sessions.get_mut(&SessionKey { job: job.number, id })
        {
            session.is_closed_by_server = true;
        }
    }

    fn deliver_calls(&mut self, job: &mut RunningJob) -> Checked {
        for id in Vec::from_iter(job.calls.keys().copied()) {
            let Some(running) = job.calls.remove(&id) else { continue };
            let outcome = if running.arrival <= self.now { self.deliver(job, &running) } else { Poll::Pending };
            let Poll::Ready(answer) = outcome else {
                job.calls.insert(id, running);
                continue;
            };
            self.say(|| format!("job {}: {} {:?}", job.key.name, describe(job, &running.call), answer.as_ref().err()));
            self.step_job(job, Input::Answer(id, answer));
            self.let_pods_write()?;
        }
        Ok(())
    }

    fn deliver(&mut self, job: &mut RunningJob, running: &RunningCall) -> Poll<Result<Answer>> {
        let waited = self.now.duration_since(running.arrival).unsigned_abs();
        match &running.call {
            Call::Connect(id, node) => {
                let index = self.machines.iter().position(|machine| machine.node.name == *node).ok_or_else(lost)?;
                let machine = &mut self.machines[index];
                if machine.cut_since.is_some() || machine.node.agent.is_none() {
                    return Poll::Ready(Err(lost()));
                }
                machine.sessions.insert(SessionKey { job: job.number, id: *id }, Session::default());
                job.machines.insert(*id, index);
                Poll::Ready(Ok(Answer::Done))
            }
            Call::Order(id, order) => {
                self.in_session(job, *id, |world, index, session| world.obey(index, session, order, waited))
            }
            Call::Relay { from, send, to, receive } => {
                let mut stream = BTreeMap::new();
                std::task::ready!(self.in_session(job, *from, |world, index, session| {
                    let answer = world.obey(index, session, send, waited);
                    stream = std::mem::take(&mut session.stream);
                    answer
                }))?;
                self.in_session(job, *to, |world, index, session| {
                    session.stream = stream;
                    world.obey(index, session, receive, waited)
                })
            }
            Call::Repository(_, task) if self.repository.hangs_in(task) => Poll::Pending,
            Call::Repository(access, task) => Poll::Ready(self.in_repository(access, task)),
            Call::Write(_) => unreachable!("writes are not queued"),
        }
    }

    fn in_session(
        &mut self,
        job: &RunningJob,
        id: SessionId,
        work: impl FnOnce(&mut World, usize, &mut Session) -> Poll<Result<Answer>>,
    ) -> Poll<Result<Answer>> {
        let index = job.machines[&id];
        let key = SessionKey { job: job.number, id };
        let machine = &mut self.machines[index];
        if machine.cut_since.is_some() && machine.sessions.contains_key(&key) {
            return Poll::Pending;
        }
        let mut session = machine.sessions.remove(&key).ok_or_else(lost)?;
        let answer = work(self, index, &mut session);
        if answer.is_ready() && self.has_faults && self.rng.percent(1) {
            return Poll::Ready(Err(lost()));
        }
        self.machines[index].sessions.insert(key, session);
        answer
    }
}

fn describe(job: &RunningJob, call: &Call) -> String {
    let (session, order) = match call {
        Call::Order(session, order) => (session, order),
        Call::Relay { from, send, .. } => (from, &**send),
        Call::Connect(_, node) => return format!("connect to {node}"),
        Call::Repository(..) | Call::Write(_) => return "in the repository".into(),
    };
    let text =
        if let Order::Move(order) = order { serde_json::to_string(&order.step) } else { serde_json::to_string(order) };
    format!("n{} {:.24}", job.machines[session], text.unwrap_or_default())
}
