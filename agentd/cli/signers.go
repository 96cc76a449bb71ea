package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/wire"
)

const maxKeyFile = 1 << 20

type signersAddOptions struct {
	ordersOnly bool
	number     int64
}

type signersRemoveOptions struct {
	number int64
}

func signersCommand() *command.Command {
	var add signersAddOptions
	var remove signersRemoveOptions
	return &command.Command{Name: "signers", Summary: "manage the keys whose signatures this machine accepts",
		Sub: []*command.Command{
			{Name: "ls", Summary: "list the keys", Flags: command.JSONFlags(false), Run: inDirs(listSigners)},
			{Name: "add", Summary: "add public keys from standard input, one per line",
				Flags: command.Flags{command.Bool(&add.ordersOnly, "orders-only", "the keys can sign orders, but not the plane's URL and trust roots"), numberFlag(&add.number)},
				Run:   inDirs(add.run)},
			{Name: "rm", Args: "FINGERPRINT…", Summary: "remove keys", Min: 1, Max: -1, Flags: command.Flags{numberFlag(&remove.number)}, Run: inDirs(remove.run)},
		}}
}

func numberFlag(into *int64) command.Flag {
	return command.Int(into, "number", 0, "when the change was asked for, in `MS` since 1970 (default: now); no addition undoes a later removal")
}

func listSigners(_ context.Context, c *command.Call, d place.Dirs) error {
	list, err := signers.List(d.Data)
	return c.Show(wire.Signers{Schema: wire.SchemaSigners, Signers: append([]wire.Signer{}, list...)}, err, func() error {
		for _, s := range list {
			rights := ""
			if s.OrdersOnly {
				rights = "orders only"
			}
			c.Stdout.Println(strings.TrimRight(fmt.Sprintf("%s  %-11s  %s", s.Fingerprint, rights, s.Comment), " "))
		}
		return nil
	})
}

func (opts *signersAddOptions) run(_ context.Context, c *command.Call, d place.Dirs) error {
	keys, err := io.ReadAll(io.LimitReader(c.Input(), maxKeyFile+1))
	switch {
	case err != nil:
		return fmt.Errorf("cannot read the public keys: %w", err)
	case len(keys) > maxKeyFile:
		return fault.Usagef("standard input is too long (limit %d bytes)", maxKeyFile)
	}
	added, err := signers.AddAt(d.Data, keys, opts.ordersOnly, cmp.Or(signers.Number(opts.number), signers.Now))
	if errors.Is(err, signers.ErrRemovedSince) {
		return fault.New(fault.Refused, "signer_removed", "%w", err)
	}
	if err != nil {
		return err
	}
	c.Notef("keys added: %d", len(added))
	return nil
}

func (opts *signersRemoveOptions) run(_ context.Context, c *command.Call, d place.Dirs) error {
	missing, err := signers.Remove(d.Data, c.Args, signers.Number(cmp.Or(opts.number, time.Now().UnixMilli())))
	if err == nil && len(missing) > 0 {
		err = fault.New(fault.NotFound, "no_signer", "not a signer of this machine: %s", strings.Join(missing, ", "))
	}
	return err
}
