package host

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"syscall"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/depot/serveflag"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/place/workstation"
	"fleet.example/fleet/core/workstation/operator"
)

func depotCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "depot",
		Summary: "exchange output and files with machines that SSH does not reach",
		Help: `A depot is storage that you and your machines both reach by outbound HTTPS. Machines upload the
output of their orders to it, encrypted for your computer and your team's. fleet run and fleet order output read
it there if SSH does not reach a machine. Machines need no setting, and the plane does not know
of the depot. It also carries the files of fleet run --file and --fetch.

Run fleet depot serve on a server, and then the command that it prints on your computer. An
S3-compatible bucket works too: see fleet help depot use.`,
		Yields: true,
		Sub:    []*command.Command{depotUseCommand(b), depotShowCommand(), depotForgetCommand(), serveflag.Command(runDepotServe)},
	}
}

// depotAt returns a connection to a depot, which the caller must close. It does not connect yet.
func depotAt(c *command.Call, place depot.Place) (*operator.Depot, error) {
	key, err := operator.DirsOf(c.Getenv).DepotKey()
	if err != nil {
		return nil, err
	}
	d := &operator.Depot{Route: depot.Route{Proxy: proxy.FromEnv(c.Getenv)}, Key: key}
	if place.Bucket == "" {
		d.Storage = depot.BuiltIn{Client: depot.NewClient(place.URL, place.Pin, d.Route)}
		return d, nil
	}
	if d.Storage, err = s3.Open(place, d.Route, c.Getenv); err != nil {
		return nil, err
	}
	return d, nil
}

// depotPlace returns the team's depot, or else the one that the person has chosen, or nil. A choice that is not in the
// team's directory yet counts first.
func depotPlace(c *command.Call) (*depot.Place, error) {
	p, err := operator.KnownPlane(c)
	if err == nil && p.Team() != nil && !p.HasTeamChange(depotChange) {
		if s := p.Team().Settings; s != nil && s.Depot != nil {
			return new(s.Depot.Place()), nil
		}
	}
	return operator.DirsOf(c.Getenv).Depot()
}

var depotChange = operator.TeamChange{Kind: operator.ChangeDepot}

// chosenDepot returns a connection to the chosen depot, or nil. Orders work without a depot, so a failure is only a note.
func chosenDepot(c *command.Call) (d *operator.Depot) {
	place, err := depotPlace(c)
	if err == nil && place != nil {
		d, err = depotAt(c, *place)
	}
	if err != nil {
		c.Notef("fleet: cannot use the depot: %s", err)
	}
	return d
}

type depotDoc struct {
	Schema string `json:"schema"`
	depot.Place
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
	place, err := depotPlace(c)
	if err != nil {
		return err
	}
	if place == nil {
		return fault.New(fault.NotFound, wire.CodeNotFound, "no depot is chosen").WithHint("fleet help depot")
	}
	return printDepot(c, *place)
}

func printDepot(c *command.Call, place depot.Place) error {
	key, err := operator.DirsOf(c.Getenv).DepotKey()
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		return c.Print(depotDoc{Schema: schemaDepot, Place: place, Reader: key.Reader()})
	}
	where := place.URL
	if place.Bucket != "" {
		where = fmt.Sprintf("s3://%s at %s (%s)", path.Join(place.Bucket, place.Prefix), place.URL, place.Region)
	}
	_, err = c.Stdout.Printf("depot   %s\npin     %s\nreader  %s\n", where, cmp.Or(place.Pin, "none"), key.Reader())
	return err
}

func depotForgetCommand() *command.Command {
	return &command.Command{
		Name:    "forget",
		Summary: "stop using the chosen depot",
		Help: `Orders that are already submitted still upload their output. This computer keeps its key, so it
can read that output if you choose the depot again. In a team, the team stops using the depot.`,
		Run: runDepotForget,
	}
}

func runDepotForget(_ context.Context, c *command.Call) error {
	if err := operator.DirsOf(c.Getenv).ForgetDepot(); err != nil {
		return err
	}
	return noteForTeam(c, depotChange)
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
