package host

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/textfile"
	"fleet.example/fleet/core/wire"
)

// onAgentd runs an agentd command on every selected machine. read() converts the command's output to an
// outcome. When a key is removed from several machines, a machine that lacks the key is not reported as
// failed.
func onAgentd(ctx context.Context, e *env, c *command.Call, spec fanout.Spec, in []byte, args []string, read func(out []byte) (fanout.Outcome, error), table func([]fanout.Done) error) error {
	sel, err := spec.Parse(c)
	if err != nil {
		return err
	}
	machines, err := sel.Machines(ctx, c, fanout.Linked)
	if err != nil {
		return err
	}
	p, err := operator.CurrentPlane(c)
	if err != nil {
		return err
	}
	env, err := e.installer(p, nil)
	if err != nil {
		return err
	}
	return sel.Each(ctx, c, machines, func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
		if o.Link == nil {
			return fanout.Outcome{}, fanout.NoDestination(o.Call, o.Machine)
		}
		out, err := env.Agentd(ctx, *o.Link, in, args...)
		switch missing := missingSigners(err); {
		case err != nil && (missing == 0 || !sel.Many()):
			return fanout.Outcome{}, err
		case err != nil && missing == len(args[2:]): // the keys follow "signers rm"
			return fanout.Outcome{Words: "nothing to remove"}, nil
		}
		return read(out)
	}, table)
}

// missingSigners returns the number of keys that `agentd signers rm` reports in err as not found. agentd has still
// removed the other keys in that case. Any other error says nothing about the keys, so the result is 0.
func missingSigners(err error) int {
	if f := fault.Of(err); err != nil && f.Exit == fault.NotFound && strings.HasPrefix(f.Msg, "not a signer of this machine: ") {
		return strings.Count(f.Msg, "SHA256:")
	}
	return 0
}

func runSignersList(ctx context.Context, e *env, c *command.Call) error {
	return onAgentd(ctx, e, c, SignersSpec, nil, []string{"signers", "ls", "--json"}, func(out []byte) (fanout.Outcome, error) {
		var list wire.Signers
		if err := json.Unmarshal(out, &list); err != nil || list.Schema != wire.SchemaSigners {
			return fanout.Outcome{}, fmt.Errorf("the machine did not send its signers")
		}
		what := fanout.Outcome{Document: list}
		what.Show = func(c *command.Call) error { return PrintSigners(c, []fanout.Done{{Outcome: what}}, false) }
		return what, nil
	}, func(done []fanout.Done) error { return PrintSigners(c, done, true) })
}

func runSignersAdd(ctx context.Context, e *env, c *command.Call) error {
	keys, err := signersToAdd(c)
	if err != nil {
		return err
	}
	args := []string{"signers", "add"}
	if c.Bool("orders-only") {
		args = append(args, "--orders-only")
	}
	return onAgentd(ctx, e, c, SignersSpec, keys, args, changed("accepts the key"), nil)
}

// maxSigners is the maximum size of a key file, in bytes.
const maxSigners = 64 << 10

// signersToAdd returns the public keys from the file that --key names. Without --key, it returns
// the public key with which the person logged in.
func signersToAdd(c *command.Call) ([]byte, error) {
	file := c.String("key")
	if !c.IsSet("key") {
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

func runSignersRemove(ctx context.Context, e *env, c *command.Call) error {
	keys := c.StringSlice("key")
	if len(keys) == 0 {
		return fault.Usagef("--key is missing").WithHint("fleet signers ls %s lists the fingerprints", command.Quote(cmp.Or(c.Arg(0), "MACHINE")))
	}
	for _, k := range keys {
		if err := hostkey.CheckFingerprint(k); err != nil {
			return fault.Usagef("--key: %s", err)
		}
	}
	return onAgentd(ctx, e, c, SignersSpec, nil, append([]string{"signers", "rm"}, keys...), changed("does not accept "+strings.Join(keys, ", ")+" any more"), nil)
}

// changed returns a callback for onAgentd that ignores agentd's output and reports `words` as the result.
func changed(words string) func([]byte) (fanout.Outcome, error) {
	return func([]byte) (fanout.Outcome, error) { return fanout.Outcome{Words: words}, nil }
}
