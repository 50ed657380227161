//! Joining the cluster: binds the port, loads the data file, then joins. The port comes first
//! because it may be part of the node's name, and the name selects the data file.

use std::cmp::Reverse;
use std::path::PathBuf;
use std::sync::Arc;

use headcount_cluster::{Cluster, ClusterConfig, ClusterEvent, World};
use headcount_presence::Limits;
use headcount_presence::actor::{Driver, JournalSource, LogSource};
use headcount_presence::protocol::Restore;
use tokio::sync::mpsc;

use crate::backup::KeptFiles;
use crate::config::Config;
use crate::node::NodeError;
use crate::persistence::{
    self, ConsensusFile, CopiesFile, DataFile, DiskStorage, FileMerger, FileSources, FileStorage,
    KeptDir, SyncTimes,
};
use headcount_locks::lease::LeaseTiming;

/// Validated settings.
pub(super) struct JoinConfig {
    pub(super) cluster: ClusterConfig,
    limits: Limits,
    data_dir: Option<PathBuf>,
    /// The directory below which the last node keeps the data, if it may.
    working_dir: Option<PathBuf>,
}

pub(super) struct Joined {
    pub(super) cluster: Cluster,
    pub(super) events: mpsc::Receiver<ClusterEvent>,
    pub(super) driver: Driver,
    pub(super) file: Option<(DataFile, JournalSource)>,
    pub(super) copies: Option<CopiesFile>,
    pub(super) consensus: Option<(ConsensusFile, LogSource)>,
    pub(super) merger: Option<FileMerger>,
    pub(super) kept: Option<KeptFiles>,
    pub(super) sync_times: Option<Arc<SyncTimes>>,
    pub(super) cluster_name: Arc<str>,
    pub(super) zone: Option<String>,
    pub(super) lease_timing: LeaseTiming,
}

impl JoinConfig {
    pub(super) fn new(config: &Config) -> Result<Self, NodeError> {
        config.check_in_cluster()?;
        Ok(Self {
            cluster: config.cluster_config()?,
            limits: config.presence_limits(),
            data_dir: config.data_dir.clone(),
            working_dir: None,
        })
    }

    /// Lets a node that runs on a real machine keep its data in the working directory, if its cluster is
    /// on loopback and can be found again by its ports.
    pub(super) fn allow_keeping(&mut self, config: &Config) {
        let ClusterConfig {
            node,
            listen,
            advertise,
            ..
        } = &self.cluster;
        let is_loopback = listen.ip().is_loopback() && advertise.ip().is_loopback();
        if config.save_on_leave && is_loopback && listen.port() != 0 && !node.is_tool() {
            self.working_dir = std::env::current_dir().ok();
        }
    }

    /// Joins the cluster. A `simulated` folder replaces the directory in `data_dir`.
    pub(super) async fn join(
        self,
        world: World,
        simulated: Option<Box<dyn DiskStorage>>,
    ) -> Result<Joined, NodeError> {
        let seed = world.rng_seed;
        let now = world.clock.now();
        let lease_timing = LeaseTiming {
            detection_time: self.cluster.detection_time(),
            clock: Arc::clone(&world.clock),
        };
        // Prefer the port with the newest data file: overlapping restarts leave it under a later
        // port of the range.
        let name = self.cluster.node.clone();
        let zone = self.cluster.zone.clone();
        let cluster_name = self.cluster.cluster.as_str().into();
        let modified_at =
            |port| FileStorage::modified_at(self.data_dir.as_deref()?, &format!("{name}:{port}"));
        let mut bound =
            Cluster::bind(self.cluster, world, |port| Reverse(modified_at(port))).await?;
        let kept = (self.working_dir).map(|it| KeptDir::new(&it, &bound.config));
        let real_data_dir = self.data_dir.as_deref().filter(|_| simulated.is_none());
        let unused = FileSources::find(real_data_dir, kept.clone(), &bound.config).await;
        let Some(data_dir) = self.data_dir else {
            let (cluster, events) = Cluster::join(bound).await?;
            let driver = Driver::new(&cluster.me(), self.limits, cluster.clock(), seed);
            return Ok(Joined {
                cluster,
                events,
                merger: unused.map(|it| FileMerger::new(it, &driver)),
                kept: kept.map(KeptFiles),
                driver,
                file: None,
                copies: None,
                consensus: None,
                sync_times: None,
                cluster_name,
                zone,
                lease_timing,
            });
        };
        let mut sync_times = None;
        let storage = if let Some(storage) = simulated {
            storage
        } else {
            let files = FileStorage::open(&data_dir, &bound.config.node).await?;
            sync_times = Some(Arc::clone(&files.sync_times));
            Box::new(files)
        };
        let mut restore = Restore::new(bound.config.node.clone(), self.limits, now, seed);
        let (copies, consensus) = (storage.copies(), storage.consensus());
        let file = persistence::read(storage, &bound.config, &mut restore).await?;
        let copies = CopiesFile::load(copies, &bound.config, &file.budget).await?;
        let mut consensus = ConsensusFile::load(consensus, &bound.config, &file.budget).await?;
        bound.config.stored_identity = Some(restore.identity());
        let (cluster, events) = Cluster::join(bound).await?;
        let log = consensus.take_stored();
        let (driver, sources) = Driver::restore(&cluster.me(), restore, log, cluster.clock());
        if sources.is_log_ignored {
            consensus.warn_of_older_data();
        }
        Ok(Joined {
            merger: unused.map(|it| FileMerger::new(it, &driver)),
            kept: None,
            driver,
            consensus: Some((consensus, sources.log)),
            cluster,
            events,
            file: Some((file, sources.journal)),
            copies: Some(copies),
            sync_times,
            cluster_name,
            zone,
            lease_timing,
        })
    }
}
