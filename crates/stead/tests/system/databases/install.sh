#!/bin/bash
# Puts into the current directory what the image of a database needs beside Debian's packages, where the official image has it.
set -eu
mkdir -p usr/local/bin

# program PATH LINE
program() {
  mkdir -p "$(dirname "$1")"
  printf '#!/bin/bash\n%s "$@"\n' "$2" > "$1"
  chmod +x "$1"
}

# jars DIRECTORY GROUP:ARTIFACT:VERSION...
jars() {
  local directory=$1 dependencies=''
  shift
  for coordinates; do
    IFS=: read -r group artifact version <<< "$coordinates"
    dependencies+="<dependency><groupId>$group</groupId><artifactId>$artifact</artifactId><version>$version</version></dependency>"
  done
  echo "<project><modelVersion>4.0.0</modelVersion><groupId>local</groupId><artifactId>image</artifactId><version>1</version>
    <dependencies>$dependencies</dependencies></project>" > pom.xml
  mvn --quiet --batch-mode dependency:copy-dependencies -DoutputDirectory="$directory"
  rm -rf pom.xml target
}

# The optimising compiler would take most of a small machine.
java='/usr/lib/jvm/default-java/bin/java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC'

case $1 in
  zookeeper)
    mkdir -p etc/zookeeper/conf
    cat > etc/zookeeper/conf/environment <<END
JAVA=/usr/lib/jvm/default-java/bin/java
JVMFLAGS='-XX:TieredStopAtLevel=1 -XX:+UseSerialGC'
CLASSPATH=/usr/share/java/zookeeper.jar
ZOOCFGDIR=/conf
ZOO_LOG_DIR=/tmp
END
    ;;
  mongo)
    micromamba create --yes --quiet --channel conda-forge --prefix "$PWD/conda" mongodb=8
    mkdir -p opt/mongo/bin opt/mongo/lib
    strip -o opt/mongo/bin/mongod conda/bin/mongod
    ldd conda/bin/mongod | grep -o '/[^ ]*/conda/[^ ]*' | xargs cp -L -t opt/mongo/lib
    rm -rf conda
    npm install --silent --prefix opt/mongosh --ignore-scripts --omit=optional --no-audit --no-fund mongosh@2.12.0
    program usr/local/bin/mongod 'exec /opt/mongo/bin/mongod'
    program usr/local/bin/mongosh 'exec node /opt/mongosh/node_modules/mongosh/bin/mongosh.js'
    ;;
  kafka)
    jars opt/kafka/libs org.apache.kafka:kafka_2.13:4.1.1 org.apache.kafka:kafka-tools:4.1.1
    tools=org.apache.kafka.tools
    for tool in server-start=kafka.Kafka storage=kafka.tools.StorageTool topics=$tools.TopicCommand \
      console-producer=$tools.ConsoleProducer console-consumer=$tools.consumer.ConsoleConsumer \
      verifiable-producer=$tools.VerifiableProducer; do
      program "opt/kafka/bin/kafka-${tool%=*}.sh" "exec $java \${KAFKA_HEAP_OPTS:--Xmx256m} -cp '/opt/kafka/libs/*' ${tool#*=}"
    done
    ;;
  cassandra)
    jars opt/cassandra/lib org.apache.cassandra:cassandra-all:5.0.9
    python3 -m venv venv
    # For Debian's Python, which the image has.
    venv/bin/pip --python /usr/bin/python3 install --quiet --target opt/cassandra/pylib cqlsh==6.2.2
    rm -rf venv
    program usr/local/bin/cqlsh 'PYTHONPATH=/opt/cassandra/pylib exec python3 /opt/cassandra/pylib/bin/cqlsh'
    echo '<configuration><appender name="out" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%date %level %msg%n</pattern>
      </encoder></appender><root level="INFO"><appender-ref ref="out"/></root></configuration>' > opt/cassandra/logback.xml
    options='-javaagent:/opt/cassandra/lib/jamm-0.4.0.jar -Djdk.attach.allowAttachSelf=true -Dcassandra-foreground=yes'
    for package in java.io java.lang java.lang.module java.lang.reflect java.math java.net java.nio java.util java.util.concurrent \
      java.util.concurrent.atomic jdk.internal.loader jdk.internal.math jdk.internal.misc jdk.internal.module jdk.internal.ref \
      jdk.internal.reflect jdk.internal.util.jar sun.nio.ch; do
      options+=" --add-opens java.base/$package=ALL-UNNAMED"
    done
    for package in java.management.rmi/com.sun.jmx.remote.internal.rmi java.rmi/sun.rmi.registry java.rmi/sun.rmi.server \
      jdk.management/com.sun.management.internal; do
      options+=" --add-opens $package=ALL-UNNAMED"
    done
    program usr/local/bin/cassandra "exec $java -Xmx\$MAX_HEAP_SIZE $options -Dcassandra.storagedir=/var/lib/cassandra \$JVM_EXTRA_OPTS \
      -cp '/opt/cassandra:/opt/cassandra/lib/*' org.apache.cassandra.service.CassandraDaemon"
    ;;
esac
