//! A client's process. When it dies, it loses everything that it has not sent yet.

use super::prelude::*;
use super::sim_route::Route;

/// Longer than a schedule. A dead process waits for this long for each reply.
const FOR_EVER: Duration = Duration::from_hours(1);

/// The links of one process to the nodes.
pub(crate) struct Process {
    /// The first process has the number 1.
    pub(crate) number: u64,
    links: Vec<FaultyNode>,
    dead: AtomicBool,
}

impl Process {
    pub(crate) fn new(client: usize, world: &World) -> Self {
        let number = world.notes.processes.fetch_add(1, Ordering::Relaxed) + 1;
        let link = |(node, faulty): (&Arc<SimNode>, &Arc<FaultyNode>)| {
            let connection = faulty.connect_to(Route::new(node, number));
            let link = FaultyNode::new(Arc::new(connection)).silence(FOR_EVER);
            let notes = Arc::clone(&world.notes);
            link.plan(move |command| {
                notes.sent(client, command);
                None
            });
            link
        };
        let links = world.nodes.iter().zip(&world.faulty).map(link).collect();
        Self { number, links, dead: AtomicBool::new(false) }
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = Arc<dyn Node>> {
        let links = self.links.iter();
        links.map(|link| Arc::new(link.connect()) as Arc<dyn Node>)
    }

    /// From now on it sends nothing. Messages that it has sent still arrive.
    pub(crate) fn die(&self) {
        self.dead.store(true, Ordering::Relaxed);
        for link in &self.links {
            link.always(Mishap::RequestLost);
        }
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }
}
