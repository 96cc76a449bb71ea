package host

import (
	"context"
	"fmt"
	"io"
	"slices"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

type signersAddOptions struct {
	keyFile    string
	keyFileSet bool
	ordersOnly bool
	orOrder    orOrderOptions
}

func signersAddCommand(b Build) *command.Command {
	opts := new(signersAddOptions)
	return &command.Command{
		Name:    "add",
		Args:    "MACHINE…|SELECTOR",
		Summary: "add your login key, or the keys in a file",
		Help:    "Use --orders-only for the key of a script or a CI system.\n\n" + orOrderHelp,
		Max:     -1,
		Flags: signersFlags(
			command.String(&opts.keyFile, "key", "", "public keys in `FILE`, one per line, or - for standard input").WasSet(&opts.keyFileSet),
			command.Bool(&opts.ordersOnly, "orders-only", "let the keys sign orders, but not a new URL or root certificate of the plane"),
		).With(opts.orOrder.flags()...),
		Run: withEnv(b, opts.run),
	}
}

func (opts *signersAddOptions) run(ctx context.Context, e *env, c *command.Call) error {
	keys, err := opts.keys(c)
	if err != nil {
		return err
	}
	call := agentdCall{spec: signersSpec, args: []string{"signers", "add"}, input: keys, outcome: addedOutcome}
	if opts.ordersOnly {
		call.args = append(call.args, "--orders-only")
	}
	number := changeNumber()
	call.orOrder = &opts.orOrder
	call.asOrder = func(agent wire.MachineAgent) (choreOrder, error) {
		// The keys are an argument, so that fleet order retry has them.
		const script = `keys=$1; shift; printf %s "$keys" | "$FLEET_AGENTD" "$@"`
		return shellOrder(script, slices.Concat([]string{string(keys)}, call.args, []string{number})...), requireNewAgent(agent)
	}
	return call.run(ctx, e, c)
}

func addedOutcome(_ []byte, err error, _ bool) (fanout.Outcome, error) {
	if err != nil {
		return fanout.Outcome{}, err
	}
	return fanout.Outcome{Words: "accepts the key"}, nil
}

// keys returns the public keys from the file that --key names. Without --key, it returns
// the public key with which the person logged in.
func (opts *signersAddOptions) keys(c *command.Call) ([]byte, error) {
	file := opts.keyFile
	if !opts.keyFileSet {
		p, err := operator.CurrentPlane(c)
		if err != nil {
			return nil, err
		}
		if p.PublicKey() == "" {
			return nil, fault.Usagef("--key is missing, and this computer does not know your login key")
		}
		return []byte(p.PublicKey() + "\n"), nil
	}
	var b []byte
	var err error
	if file == "-" {
		b, err = io.ReadAll(io.LimitReader(c.Input(), maxSigners+1))
	} else {
		b, err = artifact.ReadFile(file, maxSigners)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the public keys: %w", err)
	}
	if len(b) > maxSigners {
		return nil, fault.Usagef("--key: the public keys are longer than %d bytes", maxSigners)
	}
	switch keys, err := artifact.ParseSigners(b); {
	case err != nil:
		return nil, fault.Usagef("--key: %s: %s", file, err)
	case len(keys) == 0:
		return nil, fault.Usagef("--key: %s contains no public key", file)
	}
	return textfile.Decode(b), nil // older agents read only UTF-8
}
