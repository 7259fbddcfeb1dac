//! Judges the copies of a volume.
