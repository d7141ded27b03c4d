//! Decides whether a query can evaluate a call for a row that it then discards.

use crate::pg::memory::allocator;
use crate::pg::planner::PlannedCall;
use crate::pg::{compat, syscache};
use core::ffi::c_void;
use pgrx::pg_sys::{self, Bitmapset, JoinType, Node, NodeTag, Oid, PlannerInfo, Query, RTEKind};

impl PlannedCall<'_> {
    /// Whether the call is a condition on rows that a join or a limit can discard afterward, or is in an action of
    /// MERGE for a matched row, which a recheck evaluates again in the same executor. Only the call's own query level
    /// is examined, because a support function sees nothing else reliably.
    pub fn may_be_discarded(&self) -> bool {
        // Once it has listed the relations, the planner simplifies only copies of the call, as for a partition.
        let Some(root) = self.root.filter(|root| root.simple_rel_array.is_null()) else {
            return false;
        };
        // SAFETY: `parse` is null or the query that is being planned, whose parts are null or valid.
        unsafe {
            let Some(query) = root.parse.as_ref() else {
                return false;
            };
            let mut actions = syscache::cells(query.mergeActionList).map(|cell| cell.ptr_value);
            if actions.any(|action| is_matched(action.cast()) && self.is_in(action.cast())) {
                return true;
            }
            if !self.is_in(query.jointree.cast()) {
                return false;
            }
            let root = core::ptr::from_ref(root).cast_mut();
            let read = pg_sys::pull_varnos(root, self.expression.args.cast());
            // A call that reads no column is evaluated after all joins, and detects a second row when it runs.
            if read.is_null() {
                return false;
            }
            // The planner evaluates a condition as soon as it has the columns, and so before any other join.
            let sources = sources_in(root, query.jointree.cast(), read);
            let is_read = |&source: &i32| pg_sys::bms_is_member(source, read);
            sources.len() > 1 && !sources.iter().all(is_read) || limit_discards_rows(query)
        }
    }

    /// Whether an expression, but not one of its subqueries, calls this call's function.
    ///
    /// # Safety
    /// `node` is null or a valid expression or join tree.
    unsafe fn is_in(&self, node: *mut Node) -> bool {
        let mut function = self.expression.funcid;
        // SAFETY: the caller guarantees the node, and `function` outlives the walk.
        unsafe { calls_function(node, (&raw mut function).cast()) }
    }
}

/// Whether an action of MERGE applies to an existing row of the target.
///
/// # Safety
/// `action` is valid.
unsafe fn is_matched(action: *const pg_sys::MergeAction) -> bool {
    // SAFETY: the caller guarantees the pointer.
    let action = unsafe { &*action };
    #[cfg(any(feature = "pg15", feature = "pg16"))]
    return action.matched;
    #[cfg(not(any(feature = "pg15", feature = "pg16")))]
    return action.matchKind != pg_sys::MergeMatchKind::MERGE_WHEN_NOT_MATCHED_BY_TARGET;
}

/// Whether the query reads rows that its OFFSET or LIMIT then discards. A LIMIT on unsorted rows only stops the scan.
///
/// # Safety
/// The parts of `query` are null or valid.
unsafe fn limit_discards_rows(query: &Query) -> bool {
    // An absent clause, a NULL and the optimization fence OFFSET 0 discard nothing, and neither does LIMIT 0.
    let has_effect = |clause: *mut Node| {
        // SAFETY: the server returns null or a simplified copy of the clause, whose tag identifies its type.
        unsafe {
            let simplified = pg_sys::eval_const_expressions(core::ptr::null_mut(), clause);
            simplified.as_ref().is_some_and(|node| {
                let constant = simplified.cast::<pg_sys::Const>();
                node.type_ != NodeTag::T_Const
                    || !(*constant).constisnull && (*constant).constvalue.value() != 0
            })
        }
    };
    let is_reordered = [query.sortClause, query.groupClause, query.distinctClause]
        .iter()
        .any(|clause| !clause.is_null());
    has_effect(query.limitOffset) || is_reordered && has_effect(query.limitCount)
}

/// Returns the range table indexes of the tables and subqueries in a part of the join tree that can decide whether a
/// row is kept. `tested` has the indexes that the call or a condition above this part reads.
///
/// # Safety
/// `node` is a node of the join tree of the query that `root` plans, and `tested` is null or valid.
unsafe fn sources_in(
    root: *mut PlannerInfo,
    node: *mut Node,
    tested: *const Bitmapset,
) -> Vec<i32> {
    // SAFETY: a node's tag identifies its type, and a reference is a valid position in the range table.
    unsafe {
        let with = |quals| pg_sys::bms_union(tested, pg_sys::pull_varnos(root, quals));
        match (*node).type_ {
            NodeTag::T_FromExpr => {
                let from = &*node.cast::<pg_sys::FromExpr>();
                let tested = with(from.quals);
                syscache::cells(from.fromlist)
                    .flat_map(|cell| sources_in(root, cell.ptr_value.cast(), tested))
                    .collect()
            }
            NodeTag::T_JoinExpr => {
                let join = &*node.cast::<pg_sys::JoinExpr>();
                let (kept, optional) = match join.jointype {
                    JoinType::JOIN_RIGHT => (join.rarg, join.larg),
                    _ => (join.larg, join.rarg),
                };
                let is_outer = matches!(join.jointype, JoinType::JOIN_LEFT | JoinType::JOIN_RIGHT);
                let inner_tested = with(join.quals);
                let mut sources =
                    sources_in(root, kept, if is_outer { tested } else { inner_tested });
                let others = sources_in(root, optional, inner_tested);
                // An outer join keeps every row, unless a later condition tests the optional side.
                if !is_outer
                    || others
                        .iter()
                        .any(|&other| pg_sys::bms_is_member(other, tested))
                {
                    sources.extend(others);
                }
                sources
            }
            _ => {
                let index = (*node.cast::<pg_sys::RangeTblRef>()).rtindex;
                let cell = syscache::cells((*(*root).parse).rtable).nth(index as usize - 1);
                let entry = cell.map(|cell| &*cell.ptr_value.cast::<pg_sys::RangeTblEntry>());
                let is_source = entry.is_some_and(|entry| match entry.rtekind {
                    RTEKind::RTE_RESULT => false,
                    // A lateral function only expands the row of another source.
                    RTEKind::RTE_FUNCTION | RTEKind::RTE_TABLEFUNC => !entry.lateral,
                    _ => true,
                });
                Vec::from_iter(is_source.then_some(index))
            }
        }
    }
}

/// A tree walker that finds a call of the function whose OID `function` points to. It does not enter subqueries.
#[pgrx::pg_guard]
unsafe extern "C-unwind" fn calls_function(node: *mut pg_sys::Node, function: *mut c_void) -> bool {
    allocator::with_spare_block(|| {
        // SAFETY: the walker passes null or a valid node, whose tag identifies its type, and the caller's context.
        unsafe {
            match node.as_ref().map(|node| node.type_) {
                None | Some(NodeTag::T_Query) => false,
                Some(NodeTag::T_FuncExpr)
                    if (*node.cast::<pg_sys::FuncExpr>()).funcid == *function.cast::<Oid>() =>
                {
                    true
                }
                Some(_) => compat::walk(node, calls_function, function),
            }
        }
    })
}
