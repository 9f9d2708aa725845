//! The last part of the tour: a consumer that is much slower than its producer.

use std::error::Error;

use wakeful::PEER_DEADLINE;

use super::{Guide, Said};
use crate::{CONSUMER, JOB_TIME, JOBS, PRODUCER};

impl Guide {
    pub(super) fn outrun_a_consumer(&mut self) -> Result<(), Box<dyn Error>> {
        self.dismiss();
        self.begin("A slow consumer keeps its producer");
        println!(
            "The mesh ends. A producer sends {JOBS} jobs as fast as its engine accepts them. The consumer"
        );
        println!("needs {} ms for each, so the work outlasts the deadline of 15 s.", JOB_TIME.as_millis());
        self.start_listener(CONSUMER, &["as-consumer"])?;
        let endpoint = self.endpoints[CONSUMER].clone();
        self.start(PRODUCER, &["as-producer", &endpoint])?;
        let all = JOBS.to_string();
        let confirmed = self.wait_until(30, |said| said.is(PRODUCER, &["confirmed", &all]));
        let handled = self.wait_until(1, |said| said.is(CONSUMER, &["handled", &all]));
        let waited = self.said.iter().any(|said| said.verb() == "writable");
        self.check(waited, "the producer was slowed, and was told when to go on");
        self.check(handled.is_some(), "every job arrived once and in order");
        self.check(confirmed.is_some(), "the producer knows that every job was handled");
        let kept = self.act.elapsed() > PEER_DEADLINE && !self.said.iter().any(Said::is_accusation);
        self.check(kept, "neither process warned of the other or lost it");
        Ok(())
    }
}
