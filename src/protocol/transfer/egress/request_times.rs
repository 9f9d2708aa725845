//! The clock by which a send queue updates the time left of the requests that leave it.

use crate::clock::{Clock, ClockTime, Watch};
use crate::flow::RequestClock;
use crate::requests::outgoing::Requests;
use crate::wire::Correlation;

pub(super) struct RequestTimes<'a> {
    pub(super) requests: &'a Requests,
    pub(super) clock: &'a Clock,
    pub(super) watch: &'a Watch,
}

impl RequestClock for RequestTimes<'_> {
    /// Between turns, the last turn's time is stale. But if the host supplies the time, that can be ahead of the clock.
    #[inline]
    fn now(&self) -> ClockTime {
        self.clock.now().as_clock().max(self.watch.moment().now)
    }

    fn deadline_of(&self, request: Correlation) -> Option<ClockTime> {
        self.requests.deadline_of(request.get())
    }
}
