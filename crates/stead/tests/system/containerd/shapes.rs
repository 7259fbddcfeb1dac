//! The shapes of twenty of Docker's official images.
//!
//! The facts are those of the tag `latest` for linux/amd64 in the second half of 2026, as recorded in
//! `repos/NAME/remote/latest.md` of <https://github.com/docker-library/repo-info>. Each has an OCI index with an
//! attestation for every Linux platform, and layers in gzip.

const TABLE: &str = "\
name        layers        linux windows entrypoint cmd user     directory                   volumes
tomcat      FFFFEFFEFE    4     0       0          2   -        /usr/local/tomcat           -
postgres    FFFFFFFFFFFFF 8     0       1          1   -        -                           /var/lib/postgresql
haproxy     FFFFFE        8     0       1          3   haproxy  /var/lib/haproxy            -
nats        FF            6     1       1          2   -        -                           -
mongo       FFFFFFFFF     2     2       1          1   -        -                           /data/db,/data/configdb
redis       FFFFFEF       8     0       1          1   -        /data                       -
alpine      F             8     0       0          1   -        -                           -
neo4j       FFFFE         2     0       4          1   -        /var/lib/neo4j              /data,/logs
memcached   FFFFFF        8     0       1          1   memcache -                           -
caddy       FFFFE         7     2       0          6   -        /srv                        -
mysql       FFFFFFFFFF    2     0       1          1   -        -                           /var/lib/mysql
mariadb     FFFFFFFF      4     0       1          1   -        -                           /var/lib/mysql
nginx       FFFFFFF       8     0       1          3   -        -                           -
httpd       FFEFFF        8     0       0          1   -        /usr/local/apache2          -
golang      FFFFFFE       7     2       0          1   -        /go                         -
registry    FFFFF         7     0       1          1   -        -                           /var/lib/registry
zookeeper   FFFFFFFFEF    4     0       1          2   -        /apache-zookeeper-3.9.5-bin /data,/datalog,/logs
cassandra   FFFFFFFF      5     0       1          2   -        -                           /var/lib/cassandra
traefik     FFFF          6     0       1          1   -        -                           -
amazonlinux F             2     0       0          1   -        -                           -";

pub struct Shape {
    pub name: &'static str,
    /// Lowest first: `F` has files, and `E` is the empty layer.
    pub layers: &'static str,
    pub linux_platforms: usize,
    pub windows_platforms: usize,
    pub entrypoint_words: usize,
    pub cmd_words: usize,
    pub user: &'static str,
    pub working_dir: &'static str,
    pub volumes: Vec<&'static str>,
}

impl Shape {
    pub fn of(seed: usize) -> Shape {
        let rows: Vec<&str> = TABLE.lines().skip(1).collect();
        let mut cells = rows[seed % rows.len()].split_whitespace();
        let mut next = || cells.next().unwrap().trim_start_matches('-');
        Shape {
            name: next(),
            layers: next(),
            linux_platforms: next().parse().unwrap(),
            windows_platforms: next().parse().unwrap(),
            entrypoint_words: next().parse().unwrap(),
            cmd_words: next().parse().unwrap(),
            user: next(),
            working_dir: next(),
            volumes: next().split_terminator(',').collect(),
        }
    }
}
