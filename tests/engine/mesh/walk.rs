//! A random walk: three nodes and their cables are disturbed at random. Afterwards, each two nodes must have
//! exactly one connection. A failure names its seed. The same seed repeats the walk, as far as the machine's
//! timing allows.

use wakeful::{Endpoint, Lanes, NodeDescriptor};
use wakeful_testkit::mesh::{enter_state, listening, mesh, named, weight};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::{Dice, generation, ms};

use super::cables::{Talker, come_to_rest, described_as};

const NAMES: [&str; 3] = ["a", "b", "c"];
const STEPS: u32 = 60;

struct Walk {
    nodes: [Talker; 3],
    /// For each node: cables to its application lane, its completion lane, and its application lane again.
    /// The node does not know the third cable.
    cables: [[Proxy; 3]; 3],
    /// Earlier runs that are never turned again while their transport stands.
    frozen: Vec<Talker>,
    runs: [u64; 3],
    dice: Dice,
}

impl Walk {
    fn new(seed: u64) -> Self {
        let cables = [(); 3].map(|()| [(); 3].map(|()| Proxy::new()));
        let nodes = [0, 1, 2].map(|at| run(at, 1, &cables[at]));
        Self { nodes, cables, frozen: Vec::new(), runs: [1; 3], dice: Dice(seed) }
    }

    /// Returns a node's descriptor for this run. The run need not exist.
    fn descriptor(&self, of: usize, run: u64) -> NodeDescriptor {
        let serves = vec![(named(NAMES[of]), weight(100))];
        NodeDescriptor { serves, ..described_as(NAMES[of], run, &self.cables[of][0].endpoint) }
    }

    fn step(&mut self) {
        let (who, other) = (self.dice.index(3), self.dice.index(3));
        match self.dice.index(14) {
            0 => {
                let list: Vec<(Endpoint, Option<&str>)> = (0..3)
                    .filter(|&of| self.dice.0 >> of & 1 == 1)
                    .map(|of| {
                        let is_named = of != who && self.dice.0 >> (of + 8) & 1 == 1;
                        let way = if self.dice.0 >> (of + 12) & 3 == 3 { 2 } else { 0 };
                        (self.cables[of][way].endpoint.clone(), is_named.then_some(NAMES[of]))
                    })
                    .collect();
                let list: Vec<_> = list.iter().map(|(endpoint, name)| (endpoint, *name)).collect();
                self.nodes[who].dials(&list);
            }
            1 => {
                let list: Vec<NodeDescriptor> = (0..3)
                    .filter(|&of| self.dice.0 >> of & 1 == 1)
                    .map(|of| {
                        self.descriptor(
                            of,
                            self.runs[of] + u64::from((self.dice.0 >> (of + 8)).is_multiple_of(8)),
                        )
                    })
                    .collect();
                self.nodes[who].is_told_of(&list);
            }
            2 => self.tell(who),
            3 => self.cables[who][other].tear(),
            4 => self.restart(who, other),
            5 => {
                let span = ms(1 << self.dice.index(15));
                self.nodes[who].pass(span);
            }
            6 => {
                let state = self.dice.index(6);
                enter_state(&mut self.nodes[who].engine, state);
                self.nodes.iter_mut().for_each(|node| node.host.is_lenient = true);
            }
            7 => {
                let to = weight(self.dice.index(3) as u32 * 50);
                self.nodes[who].engine.outbox().set_weight(&named(NAMES[who]), to);
            }
            8 => {
                let snapshot = self.nodes[who].engine.snapshot();
                if let Some(connection) = snapshot.connections.first() {
                    self.nodes[who].engine.outbox().close(connection.peer.connection());
                }
            }
            _ => {
                let turns = self.dice.index(6);
                for _ in 0..turns {
                    let _ = self.nodes[who].step(ms(10));
                }
            }
        }
    }

    /// Gives a node the current descriptors of all nodes.
    fn tell(&mut self, who: usize) {
        let list = [0, 1, 2].map(|of| self.descriptor(of, self.runs[of]));
        self.nodes[who].is_told_of(&list);
    }

    /// Starts another run of a node. The old run crashes (0), stops in order (1) or freezes (2).
    fn restart(&mut self, who: usize, how: usize) {
        self.runs[who] += 1;
        if how == 0 {
            self.cables[who].iter().for_each(|cable| cable.tear());
        }
        let next = run(who, self.runs[who], &self.cables[who]);
        let before = std::mem::replace(&mut self.nodes[who], next);
        if how == 2 {
            self.frozen.push(before);
        }
    }

    /// Ends all disturbances: each node knows the others, no run is frozen, and all hosts serve.
    fn heal(&mut self, is_described: bool) {
        drop(std::mem::take(&mut self.frozen));
        for (who, name) in NAMES.iter().enumerate() {
            let _ = self.nodes[who].engine.resume();
            if self.nodes[who].host.is_lenient {
                self.nodes[who].host.take_back();
            }
            self.nodes[who].engine.outbox().set_weight(&named(name), weight(100));
            if is_described {
                self.nodes[who].dials(&[]);
                self.tell(who);
            } else {
                let all = self.cables.each_ref().map(|cables| cables[0].endpoint.clone());
                let others: Vec<_> = (0..3).filter(|of| *of != who).map(|of| (&all[of], None)).collect();
                self.nodes[who].is_told_of(&[]);
                self.nodes[who].dials(&others);
            }
        }
    }
}

fn run(at: usize, run: u64, cables: &[Proxy; 3]) -> Talker {
    let [application, completion, _] = cables.each_ref().map(|cable| cable.endpoint.clone());
    let node = listening(NAMES[at]).generation(generation(run)).serve(named(NAMES[at]), weight(100));
    let (node, bound) = Talker::join(node.advertised(Lanes { application, completion }));
    let bound = bound.unwrap();
    for way in [&cables[0], &cables[2]] {
        way.leads_to(&Endpoint::try_from(&bound.application).unwrap());
    }
    cables[1].leads_to(&Endpoint::try_from(&bound.completion).unwrap());
    node
}

fn walk(seed: u64) {
    let mut walk = Walk::new(seed);
    for _ in 0..STEPS {
        walk.step();
    }
    walk.heal(seed.is_multiple_of(2));
    let [a, b, c] = &mut walk.nodes;
    come_to_rest(&mut [("a", a), ("b", b), ("c", c)], 2, &format!("seed {seed}"));
    for (who, of) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
        let sent =
            walk.nodes[who].engine.outbox().send((&mesh(), &named(NAMES[of])), &[b"to whom it concerns"]);
        assert_eq!(sent, Ok(()), "seed {seed}: {} does not know what {} serves", NAMES[who], NAMES[of]);
    }
}

#[test]
#[ignore = "takes long in real time"]
fn three_nodes_form_three_pairs_after_random_disturbances() {
    let seeds = std::env::var("WALKS").ok().and_then(|walks| walks.parse().ok()).unwrap_or(12);
    let first = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    for seed in first..first + seeds {
        walk(seed);
    }
}
