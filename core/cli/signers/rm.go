package signers

import (
	"cmp"
	"context"
	"strings"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/ssh/hostkey"
)

type removeOptions struct {
	fingerprints  []string
	orderFallback agentmaint.Options
}

func removeCommand(b installenv.Build) *command.Command {
	opts := new(removeOptions)
	return &command.Command{
		Name:      "rm",
		ArgsUsage: "MACHINE…|SELECTOR --key FINGERPRINT",
		Summary:   "remove a signer from machines",
		Help: "From now on, the machine refuses orders signed with the key, including those that are already waiting.\nRunning orders " +
			"continue; use fleet order cancel --running to stop them.\n\n" + agentmaint.OrOrderHelp +
			"\n\nWithout --expires, an order to remove a key waits for 30 days.",
		MaxArgs: -1,
		Flags: signersFlags(command.Strings(&opts.fingerprints, "key", "`FINGERPRINT` of the key, SHA256:…; may be given more than once")).
			With(opts.orderFallback.Flags()...),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *removeOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	if len(opts.fingerprints) == 0 {
		return fault.Usagef("--key is missing").WithHint("fleet signers ls %s lists the fingerprints", command.Quote(cmp.Or(c.Arg(0), "MACHINE")))
	}

	for i, k := range opts.fingerprints {
		if err := hostkey.CheckFingerprintSyntax(k); err != nil {
			return fault.Usagef("--key: %s", err)
		}
		opts.fingerprints[i] = strings.TrimSuffix(k, "=") // an older agent would not find a padded fingerprint
	}

	sel, err := opts.orderFallback.ParseSelection(c.Call, signersSpec)
	if err != nil {
		return err
	}

	installer, err := e.InstallerWithoutLogin()
	if err != nil {
		return err
	}

	removal := signersRemoval{installer: installer, fingerprints: opts.fingerprints,
		changeTimestampFlag: agentmaint.NewChangeTimestampFlag(), manyMachines: sel.PrintsList()}
	return opts.orderFallback.RunChange(ctx, c, sel, removal)
}

// signersRemoval implements agentmaint.Change.
type signersRemoval struct {
	installer           *install.Env
	fingerprints        []string
	changeTimestampFlag string
	manyMachines        bool // the command line can select more than one machine
}

func (r signersRemoval) AsOrder(agent wire.MachineAgent) (agentmaint.Order, error) {
	return agentmaint.RemoveSignersOrder(agent, r.changeTimestampFlag, r.fingerprints), nil
}

// OverSSH removes the keys from one machine. If the command selects several machines, it is not a failure that one of
// them did not have a key.
func (r signersRemoval) OverSSH(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	err := r.installer.RemoveSigners(ctx, *one.Link, r.changeTimestampFlag, r.fingerprints)
	switch missing := agentmaint.CountMissingSigners(err); {
	case err != nil && (missing == 0 || !r.manyMachines):
		return fanout.Outcome{}, err
	case missing == len(r.fingerprints):
		return fanout.Outcome{Description: "nothing to remove", Changed: new(false)}, nil
	}
	return fanout.Outcome{Description: "does not accept " + strings.Join(r.fingerprints, ", ") + " any more", Changed: new(true)}, nil
}
