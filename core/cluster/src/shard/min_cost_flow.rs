//! Minimum-cost flow: each unit takes the cheapest remaining path from the source to the sink.
//!
//! ```text
//!   a ──> b ──> sink       The second unit, from c, finds b taken. It takes the edge a -> b in reverse, which refunds its cost,
//!   c ──> b                and the first one continues from a by another edge.
//! ```
//! Successive shortest paths: Ahuja, Magnanti and Orlin, "Network Flows", 1993, section 9.7.
//!
//! Always true: after each unit, no other way to send as many would cost less.

/// A cost, compared lexicographically: no saving in a later component makes up for a higher cost in
/// an earlier one.
pub(super) type Cost = [i64; 4];

/// An edge with a capacity of one unit.
struct Edge {
    from: usize,
    to: usize,
    cost: Cost,
    is_free: bool,
}

#[derive(Default)]
pub(super) struct Flow {
    /// Each edge is followed by its reverse. Exactly one of the two is free.
    edges: Vec<Edge>,
    vertices: usize,
}

impl Flow {
    pub(super) fn vertex(&mut self) -> usize {
        self.vertices += 1;
        self.vertices - 1
    }

    /// Adds an edge and returns its number. Parallel edges carry one unit each.
    pub(super) fn edge(&mut self, from: usize, to: usize, cost: Cost) -> usize {
        self.edges.push(Edge {
            from,
            to,
            cost,
            is_free: true,
        });
        self.edges.push(Edge {
            from: to,
            to: from,
            cost: cost.map(|part| -part),
            is_free: false,
        });
        self.edges.len() - 2
    }

    pub(super) fn is_taken(&self, edge: usize) -> bool {
        !self.edges[edge].is_free
    }

    /// Sends one more unit. Returns false if no path is left.
    pub(super) fn send(&mut self, source: usize, sink: usize) -> bool {
        // Bellman-Ford, because reverse edges have negative costs.
        let mut cheapest: Vec<Option<Cost>> = vec![None; self.vertices];
        let mut last_edge = vec![0; self.vertices];
        cheapest[source] = Some(Cost::default());
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for (number, edge) in self.edges.iter().enumerate() {
                let (true, Some(before)) = (edge.is_free, cheapest[edge.from]) else {
                    continue;
                };
                let cost = std::array::from_fn(|part| before[part] + edge.cost[part]);
                if cheapest[edge.to].is_none_or(|known| cost < known) {
                    cheapest[edge.to] = Some(cost);
                    last_edge[edge.to] = number;
                    has_changed = true;
                }
            }
        }
        if cheapest[sink].is_none() {
            return false;
        }
        let mut at = sink;
        while at != source {
            let edge = last_edge[at];
            self.edges[edge].is_free = false;
            self.edges[edge ^ 1].is_free = true;
            at = self.edges[edge].from;
        }
        true
    }
}
