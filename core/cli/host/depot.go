package host

import (
	"context"
	"os"
	"os/exec"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot/serveflag"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/place/workstation"
	"fleet.example/fleet/core/wire"
)

func depotCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "depot",
		Summary: "exchange output and files with machines that SSH does not reach",
		Help: `A depot is storage that you and your machines both reach by outbound HTTPS. Machines upload the
output of their orders to it, encrypted for your computer. fleet run and fleet order output read
it there if SSH does not reach a machine. Machines need no setting, and the plane does not know
of the depot. It also carries the files of fleet run --file and --fetch.

Run fleet depot serve on a server, and then the command that it prints on your computer.`,
		Yields: true,
		Sub:    []*command.Command{depotUseCommand(b), depotShowCommand(), depotForgetCommand(), serveflag.Command(runDepotServe)},
	}
}

type depotDoc struct {
	Schema string `json:"schema"`
	URL    string `json:"url"`
	Pin    string `json:"pin"`
	Reader string `json:"reader"` // this computer's public age key
}

const schemaDepot = "fleet.depot/v1"

func depotShowCommand() *command.Command {
	return &command.Command{
		Name:    "show",
		Summary: "show the chosen depot and this computer's public key",
		Help:    "The exit code is 5 if no depot is chosen. To test the depot, run fleet depot use again.",
		Flags:   command.JSONFlags(false),
		Run:     runDepotShow,
	}
}

func runDepotShow(_ context.Context, c *command.Call) error {
	d, err := operator.DirsOf(c.Getenv).OpenDepot()
	if err != nil {
		return err
	}
	if d == nil {
		return fault.New(fault.NotFound, wire.CodeNotFound, "no depot is chosen").WithHint("fleet help depot")
	}
	defer d.Close()
	return printDepot(c, d)
}

func printDepot(c *command.Call, d *operator.Depot) error {
	doc := depotDoc{Schema: schemaDepot, URL: d.Place.URL, Pin: d.Place.Pin, Reader: d.Key.Reader()}
	if c.WantsJSON() {
		return c.Print(doc)
	}
	_, err := c.Stdout.Printf("depot   %s\npin     %s\nreader  %s\n", doc.URL, doc.Pin, doc.Reader)
	return err
}

func depotForgetCommand() *command.Command {
	return &command.Command{
		Name:    "forget",
		Summary: "stop using the chosen depot",
		Help: `Orders that are already submitted still upload their output. This computer keeps its key, so it
can read that output if you choose the depot again.`,
		Run: func(_ context.Context, c *command.Call) error { return operator.DirsOf(c.Getenv).ForgetDepot() },
	}
}

// runDepotServe replaces this process with depotd.
func runDepotServe(_ context.Context, _ *command.Call, opts *serveflag.Options) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	program, found, _ := workstation.FindProgram(self, "depotd")
	if !found {
		program, err = exec.LookPath("depotd")
	}
	if err != nil {
		return fault.New(fault.Failure, "no_depotd", "cannot find the program depotd").WithHint("install the package fleet-plane")
	}
	return syscall.Exec(program, append([]string{"depotd"}, opts.Args()...), os.Environ())
}
