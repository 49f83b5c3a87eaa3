#!/usr/bin/env bash
# install.sh DIRECTORY: fetches and builds the three suites there. Needs Debian 12 and a JDK, and installs nothing in the system.
set -euo pipefail
HERE=$(realpath "$(dirname "$0")")
mkdir -p "$1"/{aio-pika,java,apt/partial} && cd "$1"

python3 -m venv venv
venv/bin/pip install --requirement "$HERE/requirements.txt"
venv/bin/pip download --no-deps --no-binary aio-pika "$(grep '^aio-pika' "$HERE/requirements.txt")"
tar -xf aio_pika-*.tar.gz -C aio-pika --strip-components 1 --wildcards '*/tests/*' '*/pyproject.toml'
cp "$HERE/docker_client.py" aio-pika/tests

# Only the source package has the Java client's tests.
sed 's/^Types:.*/Types: deb deb-src/' /etc/apt/sources.list.d/debian.sources >debian.sources
apt=(apt-get -qq -o Dir::Etc::SourceList=/dev/null -o "Dir::Etc::SourceParts=$PWD" -o "Dir::State::Lists=$PWD/apt" -o "Dir::Cache=$PWD")
"${apt[@]}" update
"${apt[@]}" source rabbitmq-java-client
"${apt[@]}" download junit4 lib{rabbitmq-client,hamcrest,slf4j}-java golang-{1.19-go,1.19-src,{github-rabbitmq-amqp091-go,uber-goleak}-dev}
for package in *.deb; do dpkg-deb --extract "$package" .; done

cp --dereference usr/share/java/{amqp-client,junit4,hamcrest,slf4j-api,slf4j-nop}.jar java
tests=$(echo rabbitmq-java-client-*/src/test/java)
functional=$tests/com/rabbitmq/client/test/functional
# The first three need rabbitmqctl, and the others test the client alone.
grep -oP '^\s+\K\w+(?=\.class)' "$functional/FunctionalTests.java" |
    grep -vxE 'ConnectionRecovery|Metrics|Policies|Bug20004Test|WorkPoolTests' >java/classes
sed "s|.*|$functional/&.java|" java/classes | xargs javac -nowarn -encoding UTF-8 -cp 'java/*' -sourcepath "$tests" -d java "$HERE/Run.java"

GO111MODULE=off CGO_ENABLED=0 GOROOT=$PWD/usr/lib/go-1.19 GOPATH=$PWD/usr/share/gocode GOCACHE=$PWD/usr/cache \
    usr/lib/go-1.19/bin/go test -c -vet=off -tags integration -o amqp091 github.com/rabbitmq/amqp091-go
grep -oP '^func \KTest\w+(?=\(t )' usr/share/gocode/src/github.com/rabbitmq/amqp091-go/integration_test.go >amqp091.tests
rm -r usr apt ./*.deb
