//! Creates the working directory of a container, and the mount points that the runtime cannot create.

use std::io;
use std::path::Path;

use stead_node::action::ContainerRef;

use crate::container::mount_target::ContainerView;
use crate::container::spec::BindMount;
use crate::mount::idmap;
use crate::{Host, mount};

impl Host {
    /// Resolves the symlinks in all mount points, then creates the working directory, in a volume if it lies in one, as
    /// other runtimes do.
    pub(crate) fn make_working_dir(
        &self,
        key: &ContainerRef,
        root: &Path,
        wanted: &Path,
        mounts: &mut [BindMount],
    ) -> io::Result<()> {
        let mut view = ContainerView::of(root);
        // A mount point has to be resolved before the mounts below it.
        mounts.sort_by_key(|mount| mount.target.components().count());
        for mount in mounts.iter_mut() {
            mount.target = view.resolve(&mount.target)?;
            view.mount(mount.target.clone(), mount.source.clone());
        }
        mounts.sort_by_key(|mount| mount.target.components().count());
        for (index, nested) in mounts.iter().enumerate() {
            if let Some(outer) = mounts[..index].iter().rfind(|outer| nested.target.starts_with(&outer.target))
                && outer.source.starts_with(self.paths.pod_run(&key.pod))
                && let Ok(inner) = nested.target.strip_prefix(&outer.target)
            {
                mount::make_nested_mount_point(&outer.source, inner, nested.source.is_dir())?;
            }
        }
        let place = view.resolve(wanted)?;
        let is_read_only = mounts.iter().any(|mount| mount.read_only && place.starts_with(&mount.target));
        let Some((tree, inner)) = view.find(&place).filter(|_| !is_read_only) else { return Ok(()) };
        mount::open_or_make(tree, inner, 0o755)?;
        // A volume is mounted with mapped owners: files of the machine's root already belong to the pod's.
        if tree == root { self.chown_created(key, root, inner) } else { Ok(()) }
    }

    /// Changes the owner of directories that were created in a container's root to the pod's root user, if the pod has
    /// a user namespace.
    pub(crate) fn chown_created(&self, key: &ContainerRef, root: &Path, made: &Path) -> io::Result<()> {
        match self.user_namespace(&key.pod) {
            Some(_) => idmap::chown_created(root, made, self.first_id(&key.pod)?),
            None => Ok(()),
        }
    }
}
