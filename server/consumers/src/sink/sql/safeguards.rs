//! Checks that protect the tables from `--reconcile`. The tables may be the orders' only copy.
//!
//! Invariant: unless `--force` is given, the cluster and the tables must share a promotion, and no
//! order is removed until a backup or the file of lost flows contains it.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use super::database::DatabaseError;
use super::position::TablePosition;
use super::rebuild;
use super::reuse::{is_renamed, renamed_id};
use super::tables::PromotionRow;
use super::writer::{SessionEnd, SqlSession};
use crate::program::terminal::{print_stderr, print_warning};
use crate::program::{AtomicFile, Failure};
use crate::sink::{now, write_backup};

/// What to do if the cluster has lost its data.
pub(super) const REBUILD_ADVICE: &str = "If the cluster has lost its data, these tables may be \
    the only copy of its orders: stop it, and run `qiang restore` with a backup or with this \
    database's URL";

/// Whether a cluster continues the sales in the tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// They share a promotion or a history id.
    Related,
    /// They share no promotion, but all promotions in the tables are purged.
    Unknown,
    /// The tables have live promotions, but the cluster has none of them.
    Unrelated,
}

impl SqlSession<'_> {
    /// Compares the promotions. A restored, rebuilt or recovered cluster would have at least one of
    /// the tables' promotions. So an unrelated cluster fails unless `--force` is given.
    pub(super) fn relation(&mut self, cluster: &[PromotionRow]) -> Result<Relation, SessionEnd> {
        // The time distinguishes a promotion from a later promotion with the same id. A renamed
        // id has that form already.
        let identity = |row: &PromotionRow| match &row.promotion_id {
            id if is_renamed(id) => id.clone(),
            id => renamed_id(id, row.created_at.as_deref().unwrap_or_default()),
        };
        let in_cluster: HashSet<_> = cluster.iter().map(identity).collect();

        let mut promotions = 0;
        let mut paid = 0;
        let mut has_common = false;
        self.schema.scan(
            &mut *self.database,
            "1 = 1",
            |row: &PromotionRow| &row.promotion_id,
            |_, rows| {
                has_common |= rows.iter().any(|row| in_cluster.contains(&identity(row)));
                for row in rows.iter().filter(|row| row.promotion_purged_at.is_none()) {
                    promotions += 1;
                    paid += row.confirmed;
                }
                Ok::<_, DatabaseError>(())
            },
        )?;

        if has_common {
            return Ok(Relation::Related);
        }
        if promotions == 0 {
            return Ok(Relation::Unknown);
        }
        if self.writer.options.force {
            return Ok(Relation::Unrelated);
        }

        let server = self.writer.client.server();
        Err(SessionEnd::Failed(Failure::Refused(format!(
            "the cluster at {server} has none of the tables' promotions, so --reconcile would \
             discard all of them (promotions: {promotions}, paid units: {paid}). Nothing was \
             changed. {REBUILD_ADVICE}. Otherwise give the sink a new database, or add --force"
        ))))
    }

    /// Saves the state in the tables as a backup next to the file `lost`.
    pub(super) fn back_up_tables(
        &self,
        stored: &TablePosition,
        lost: &Path,
    ) -> Result<(), SessionEnd> {
        let history = stored.history.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let mut path = lost.as_os_str().to_owned();
        path.push(format!(".{history}-{}.backup", stored.last_index()));
        let path = PathBuf::from(path);

        let shown = path.display();
        match self.write_backup_once(&path) {
            Ok(()) => print_stderr(format_args!(
                "the cluster may lack the latest changes in the tables. They are saved in {shown}: \
                 `qiang restore` makes a cluster from that file"
            )),

            Err(failure @ Failure::Connect(_)) => return Err(SessionEnd::Unreachable(failure)),
            Err(failure) if self.writer.options.force => {
                print_warning(format_args!("cannot back up the tables: {failure}"));
            }

            Err(failure) => {
                return Err(SessionEnd::Failed(Failure::Refused(format!(
                    "--reconcile may remove changes that the cluster lacks, and cannot back up \
                     the tables first: {failure}. Nothing was changed. Dump the database, then \
                     add --force"
                ))));
            }
        }
        Ok(())
    }

    /// Writes the backup unless the file exists. The file name identifies the tables' position, so
    /// a file from an interrupted run has the same content.
    fn write_backup_once(&self, path: &Path) -> Result<(), Failure> {
        if path.exists() {
            return Ok(());
        }

        let writer = self.writer;
        let file = AtomicFile::create(path)?;
        let rebuilt = rebuild::read(&writer.address, &writer.login, rand::random(), now())?;
        write_backup(rebuilt, file.file())?;
        file.finish(path)
    }
}
