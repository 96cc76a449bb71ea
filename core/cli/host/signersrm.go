package host

import (
	"cmp"
	"context"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

type signersRemoveOptions struct {
	fingerprints []string
	orOrder      orOrderOptions
}

func signersRemoveCommand(b Build) *command.Command {
	opts := new(signersRemoveOptions)
	return &command.Command{
		Name:    "rm",
		Args:    "MACHINE…|SELECTOR --key FINGERPRINT",
		Summary: "remove a signer from machines",
		Help: "Orders that the key signed are refused from now on, including those that are already waiting.\n" +
			"An order that runs continues: fleet order cancel --running ends it.\n\n" + orOrderHelp +
			"\n\nWithout --expires, an order to remove a key waits for 30 days.",
		Max:   -1,
		Flags: signersFlags(command.Strings(&opts.fingerprints, "key", "`FINGERPRINT` of the key, SHA256:…; may be given more than once")).With(opts.orOrder.flags()...),
		Run:   withEnv(b, opts.run),
	}
}

func (opts *signersRemoveOptions) run(ctx context.Context, e *env, c *command.Call) error {
	if len(opts.fingerprints) == 0 {
		return fault.Usagef("--key is missing").WithHint("fleet signers ls %s lists the fingerprints", command.Quote(cmp.Or(c.Arg(0), "MACHINE")))
	}
	for i, k := range opts.fingerprints {
		if err := hostkey.CheckFingerprint(k); err != nil {
			return fault.Usagef("--key: %s", err)
		}
		opts.fingerprints[i] = strings.TrimSuffix(k, "=") // an older agent would not find a padded fingerprint
	}
	call := agentdCall{spec: signersSpec, outcome: opts.outcome}
	number := changeNumber()
	call.overSSH = func(ctx context.Context, installer *install.Env, link operator.Link) ([]byte, error) {
		return nil, installer.RemoveSigners(ctx, link, number, opts.fingerprints)
	}
	call.orOrder = &opts.orOrder
	call.asOrder = func(agent wire.MachineAgent) (choreOrder, error) { return opts.order(agent, number), nil }
	return call.run(ctx, e, c)
}

// removeSignersOrder is the script of an order that removes keys. Only one message means that the machine lacks a key,
// because other errors can have the same exit code.
const removeSignersOrder = `data=${FLEET_AGENTD%/current/agentd}
said=$(exec 2>&1; ` + install.RemoveSignersScript + `) && exit
code=$?
case $code:$said in 5:*"not a signer of this machine: "*) exit 0; esac
printf '%s\n' "$said" >&2; exit $code`

// order returns the order for one machine. Where the agent allows it, the order is a repair, so that it need not wait
// for the orders that the key has signed. A machine that lacks the key has not failed.
func (opts *signersRemoveOptions) order(agent wire.MachineAgent, number string) choreOrder {
	order := shellOrder(removeSignersOrder, append([]string{number}, opts.fingerprints...)...)
	order.Repair = isNewAgent(agent)
	order.InTurn = false
	order.Life = wire.MaxOrderLife
	return order
}

// outcome does not report a machine that lacks a key as failed, if the key is removed from several machines.
func (opts *signersRemoveOptions) outcome(_ []byte, err error, many bool) (fanout.Outcome, error) {
	switch missing := missingSigners(err); {
	case err != nil && (missing == 0 || !many):
		return fanout.Outcome{}, err
	case missing == len(opts.fingerprints):
		return fanout.Outcome{Words: "nothing to remove"}, nil
	}
	return fanout.Outcome{Words: "does not accept " + strings.Join(opts.fingerprints, ", ") + " any more"}, nil
}

// missingSigners returns the number of keys that `agentd signers rm` reports in err as not found. agentd has still
// removed the other keys in that case. Any other error says nothing about the keys, so the result is 0.
func missingSigners(err error) int {
	if f := fault.Of(err); err != nil && f.Exit == fault.NotFound && strings.HasPrefix(f.Msg, "not a signer of this machine: ") {
		return strings.Count(f.Msg, "SHA256:")
	}
	return 0
}
