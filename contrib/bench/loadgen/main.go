package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
)

// options holds the command-line flags.
type options struct {
	planed, out                                 string
	machines, rate, replicas, intervals, logins int
	interval, outage, delay                     time.Duration
	mtls, work                                  float64
	shared                                      bool
	scenarios                                   []scenario
}

func main() {
	o, err := parse(os.Args[1:], os.Stderr)
	if errors.Is(err, flag.ErrHelp) {
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "loadgen:", err)
		os.Exit(2)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := playAll(ctx, o, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "loadgen:", err)
		os.Exit(1)
	}
}

func parse(args []string, help io.Writer) (o options, err error) {
	f := flag.NewFlagSet("loadgen", flag.ContinueOnError)
	f.SetOutput(help)
	f.StringVar(&o.planed, "planed", "", "path of planed; by default it is built")
	f.StringVar(&o.out, "out", "bin/load", "directory for the reports")
	f.IntVar(&o.machines, "machines", 10_000, "number of machines")
	f.DurationVar(&o.interval, "interval", 30*time.Second, "the plane's --check-interval; below 10s, the plane gets a test floor")
	f.IntVar(&o.rate, "rate", 1000, "the plane's --check-rate")
	f.IntVar(&o.replicas, "replicas", 0, "run this many replicas on PostgreSQL; 0 runs one planed on bbolt")
	f.IntVar(&o.intervals, "intervals", 3, "number of intervals to watch after the event")
	f.Float64Var(&o.mtls, "mtls", 0.05, "share of the machines that use mutual TLS")
	f.Float64Var(&o.work, "work", 0.01, "share of the machines that get an order, a log request or a rotation in each interval")
	f.DurationVar(&o.outage, "outage", 10*time.Minute, "length of the outage")
	f.DurationVar(&o.delay, "delay", 200*time.Millisecond, "delay of each answer of the slow database")
	f.IntVar(&o.logins, "logins", 2000, "number of logins in the herd")
	f.BoolVar(&o.shared, "shared", false, "let the machines without mutual TLS share 256 connections, which saves the handshakes")

	f.Usage = func() {
		fmt.Fprint(help, "Usage: loadgen [FLAGS] [SCENARIO…]\n\nScenarios (default: all):\n")
		for _, s := range scenarios {
			fmt.Fprintf(help, "  %-14s %s\n", s.name, s.summary)
		}
		fmt.Fprint(help, "\nFlags:\n")
		f.PrintDefaults()
	}

	if err := f.Parse(args); err != nil {
		return o, err
	}

	switch {
	case o.machines < 1 || o.logins < 1:
		return o, errors.New("-machines and -logins must be at least 1")
	case o.intervals < 2:
		return o, errors.New("-intervals must be at least 2")
	case o.interval < 500*time.Millisecond || o.interval > time.Hour:
		return o, errors.New("-interval must be from 500ms to 1h")
	case !(min(o.mtls, o.work) >= 0 && max(o.mtls, o.work) <= 1):
		return o, errors.New("-mtls and -work must be from 0 to 1")
	case min(o.rate, o.replicas) < 0 || min(o.outage, o.delay) < 0:
		return o, errors.New("-rate, -replicas, -outage and -delay must not be negative")
	}

	for _, name := range f.Args() {
		i := slices.IndexFunc(scenarios, func(s scenario) bool { return s.name == name })
		if i < 0 {
			return o, fmt.Errorf("unknown scenario %q; -help lists the scenarios, and flags come first", name)
		}
		o.scenarios = append(o.scenarios, scenarios[i])
	}

	if f.NArg() == 0 {
		o.scenarios = scenarios
	}

	return o, nil
}

var errWrong = errors.New("the plane had wrong states")

// playAll runs each scenario on a new plane. A failed scenario does not prevent the next one.
func playAll(ctx context.Context, o options, out io.Writer) error {
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "loadgen-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	if o.planed == "" {
		if o.planed, err = swarm.Build(ctx, dir, "planed"); err != nil {
			return err
		}
	}

	var failed []error
	for _, s := range o.scenarios {
		fmt.Fprintf(out, "== %s: %s\n", s.name, s.summary)
		r, err := play(ctx, o, s, out)
		if err == nil {
			fmt.Fprintln(out, r.text())
			err = r.save(o.out)
		}
		if err == nil && r.Wrong != (wrong{}) {
			err = errWrong
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", s.name, err))
		}

		if ctx.Err() != nil {
			break
		}
	}

	return errors.Join(failed...)
}
