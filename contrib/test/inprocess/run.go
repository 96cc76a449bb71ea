package inprocess

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/contrib/test/schemacheck"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
)

// Run runs fleet in this process.
func (p *Plane) Run(args ...string) (out, errOut string, exit int) {
	p.t.Helper()
	return p.RunWithInput("", args...)
}

// RunOnFakeClock is like Run, but no time passes during a request.
func (p *Plane) RunOnFakeClock(args ...string) (out, errOut string, exit int) {
	p.t.Helper()
	p.Config.SetKeepAlivesEnabled(false) // the clock stands still while a connection is open
	app := cli.App(p.Getenv, installenv.Build{Version: "1.2.3"})
	app.CancelOnSignal = false
	noSignals := func(chan<- os.Signal, ...os.Signal) func() { return func() {} } // os/signal does not work inside synctest
	var o, e bytes.Buffer
	synctest.Test(p.t, func(*testing.T) {
		std := command.IO{Stdin: strings.NewReader(""), Stdout: &o, Stderr: &e, Getenv: p.Getenv, NotifySignals: noSignals}
		exit = app.Main(append([]string{"fleet"}, args...), std)
	})
	validateJSON(p.t, args, o.String(), e.String())
	return o.String(), e.String(), exit
}

// RunWithInput is like Run, with a standard input.
func (p *Plane) RunWithInput(stdin string, args ...string) (out, errOut string, exit int) {
	p.t.Helper()
	var o, e bytes.Buffer
	exit = cli.Main(append([]string{"fleet"}, args...), command.IO{
		Stdin:  strings.NewReader(stdin),
		Stdout: &o,
		Stderr: &e,
		Getenv: p.Getenv,
	}, installenv.Build{Version: "1.2.3"})
	validateJSON(p.t, args, o.String(), e.String())
	return o.String(), e.String(), exit
}

// validateJSON fails the test if a command has printed JSON that its schema rejects.
func validateJSON(t testing.TB, args []string, stdout, stderr string) {
	t.Helper()
	if err := schemacheck.Output(args, stdout+"\n"+stderr); err != nil {
		t.Errorf("fleet %s: %v", strings.Join(args, " "), err)
	}
}
