#!/bin/sh
exec /usr/lib/jvm/default-java/bin/java -XX:TieredStopAtLevel=1 -cp /usr/share/java/zookeeper.jar org.apache.zookeeper.ZooKeeperMain -server 127.0.0.1 "$@"
