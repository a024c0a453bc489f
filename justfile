# The project's tasks. Each calls cargo or a script, which also run without `just`.

set positional-arguments

[private]
list:
    @{{ quote(just_executable()) }} --list --unsorted

# Run three nodes with live traffic
[group('run')]
dev *args:
    cargo run -- dev "$@"

# Start or stop PostgreSQL, RabbitMQ and Redis in Docker: up, status or down
[group('run')]
servers *args:
    deploy/servers "$@"

# Run all that a change must pass before you submit it
[group('check')]
ci:
    .ci/run

# Check the format, the dependencies and the lints of the Rust code
[group('check')]
lint:
    .ci/lint

# Run the default tier of the Rust tests, which needs no containers
[group('check')]
test *args:
    cargo test --workspace "$@"

# Run the Rust tests of all tiers, or some: `just test-all --test chaos power_cut`
[group('check')]
test-all *args:
    .ci/test "$@"

# Test the SDKs, the packages, the example and the first pages of the manual
[group('check')]
clients *args:
    .ci/clients "$@"

# Lint the Go module, and run its tests that need no hub
[group('check')]
go:
    .ci/go

# Test the console, metrics, alerts and dashboards
[group('check')]
monitoring *args:
    .ci/monitoring "$@"

# Test the image, the chart, the package, the scripts and the commands in the manual
[group('check')]
deploy *args:
    .ci/deploy "$@"

# Run the long form of all tests, or some: `just long soak`. Takes hours
[group('long')]
long *args:
    .ci/long "$@"

# Test the generated clients for Go and Java, and the page on Java
[group('long')]
generated *args:
    .ci/generated "$@"

# Test the chart on a new kind cluster
[group('long')]
kind *args:
    .ci/kind "$@"

# Test the chart on an existing cluster
[group('long')]
kubernetes context repository *args:
    .ci/kubernetes "$@"

# Check that the program compiles for macOS
[group('long')]
macos *args:
    .ci/macos "$@"

# Show how many lines of each crate the tests run
[group('long')]
coverage *args:
    .ci/coverage "$@"

# Build the manual as a site, and check its links
[group('build')]
docs:
    .ci/docs

# Build the packages
[group('build')]
packages *args:
    deploy/packages/build "$@"

# Build all files of a release
[group('build')]
release folder:
    deploy/release/build "$@"
