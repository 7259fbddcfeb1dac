//! A body that a task produces. The task ends when the body is dropped.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use stead_io::task;
use tokio::sync::mpsc;

use super::bodies::{Error, LocalBody};

type Item = Result<Frame<Bytes>, Error>;

pub fn piped(
    length: Option<u64>,
    produce: impl AsyncFnOnce(&mpsc::Sender<Item>) -> Result<(), Error> + 'static,
) -> LocalBody {
    let (sender, frames) = mpsc::channel(1);
    task::spawn_local(async move {
        let outcome = tokio::select! {
                        outcome = produce(&sender) => outcome,
                        () = sender.closed() => return,
        };
        if let Err(error) = outcome {
            let _ = sender.send(Err(error)).await;
        }
    });
    Box::pin(Pipe { frames, left: length })
}

struct Pipe {
    frames: mpsc::Receiver<Item>,
    left: Option<u64>,
}

impl Body for Pipe {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Item>> {
        let next = ready!(self.frames.poll_recv(cx));
        self.left = self.left.map(|left| left.saturating_sub(super::bodies::length(&next)));
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.left == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
