package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/client/compat"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
)

type admitOptions struct {
	identity identityOptions
	out      string
	expires  time.Duration
}

func admitCommand(b env.Build) *command.Command {
	opts := new(admitOptions)
	return &command.Command{
		Name:    "admit",
		Args:    "NAME…",
		Summary: "admit machines in advance, and write one private file for each",
		Help: `Use this for cloud-init and disk images. fleet writes DIR/NAME.admission for each name. On the
machine, sh fleet-join.sh --admission FILE joins without a code. A file works once, and only
until it expires. Until then it is a secret: its holder can become that machine.

The machines belong to you, and accept orders that your login key signs. In a team, every member
can give them orders once you have pushed the team's directory, also before they have joined.
Without a team, or in one that is not upgraded, give the first order from this computer.

fleet ls shows unused admissions, and fleet delete withdraws one. A program named fleet-admit on
your PATH replaces this command.`,
		Min:         1,
		Max:         -1,
		Replaceable: true,
		Flags: command.JSONFlags(false).With(
			opts.identity.labelFlag(),
			command.String(&opts.out, "out", "", "`DIR` for the files; required"),
			command.Duration(&opts.expires, "expires", 24*time.Hour, "the files expire after `D`, at most 90 days"),
		),
		Run: env.With(b, opts.run),
	}
}

const schemaAdmissions = "fleet.admissions/v1"

// admissionsDoc is the JSON document with the schema fleet.admissions/v1. It contains no secret.
type admissionsDoc struct {
	Schema     string         `json:"schema"`
	Admissions []admissionDoc `json:"admissions"`
}

type admissionDoc struct {
	Machine   string    `json:"machine"`
	Name      string    `json:"name"`
	File      string    `json:"file"`
	ExpiresAt wire.Time `json:"expires_at"`
}

func (opts *admitOptions) file(name string) string { return filepath.Join(opts.out, name+".admission") }

// check refuses a command line that cannot succeed for all names.
func (opts *admitOptions) check(names []string) error {
	if opts.out == "" {
		return fault.Usagef("--out DIR is required")
	}
	if opts.expires < time.Second || opts.expires > wire.MaxAdmissionLife {
		return fault.Usagef("--expires must be from 1 second to 90 days")
	}
	for i, name := range names {
		if wire.CheckName(name) != nil {
			return fault.Usagef("%q: %s", name, wire.ErrName)
		}
		if err := checkNaming(name, nil); err != nil {
			return fault.Usagef("%w", err)
		}
		if slices.Contains(names[:i], name) {
			return fault.Usagef("the name %s is given twice", name)
		}
		_, err := os.Lstat(opts.file(name))
		if err == nil {
			return fault.New(fault.Refused, "exists", "%s already exists", opts.file(name)).WithHint("remove the file, or choose another directory with --out")
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return fault.Usagef("--out: %s", err)
		}
	}
	return nil
}

func (opts *admitOptions) run(ctx context.Context, e *env.Env, c *command.Call) error {
	names := c.Args
	if err := opts.check(names); err != nil {
		return err
	}
	labels, err := opts.identity.parseLabels()
	if err != nil {
		return err
	}
	p, client, err := e.Plane()
	if err != nil {
		return err
	}
	defer client.Close()
	for _, name := range names {
		if taken := ask.Namesakes(ctx, client, nil, "", name); len(taken) > 0 {
			return fault.New(fault.Refused, "name_taken", "%s", taken[0]).WithHint("choose another name, or first run: fleet delete %s", command.Quote(taken[0].ID))
		}
	}
	if err := os.MkdirAll(opts.out, 0o700); err != nil {
		return fmt.Errorf("cannot create the directory for the admissions: %w", err)
	}
	doc := admissionsDoc{Schema: schemaAdmissions}
	for _, name := range names {
		did, err := opts.admit(ctx, keyring.Admitter{Client: client, Call: c, Plane: p}, name, labels)
		if err != nil && len(doc.Admissions) > 0 {
			c.Notef("admitted %d of %d machines; repeat the command with the names from %s on", len(doc.Admissions), len(names), name)
		}
		if err != nil {
			return err
		}
		doc.Admissions = append(doc.Admissions, did)
		if !c.WantsJSON() {
			c.Stdout.Printf("%s  %s  %s\n", did.Machine, did.Name, did.File)
		}
	}
	return c.Show(doc, nil, func() error {
		c.Notef("Each file is a secret, and works once until %s.", doc.Admissions[0].ExpiresAt.Local().Format(time.DateTime))
		c.Notef("On the machine, run: sh fleet-join.sh --admission FILE")
		return nil
	})
}

// admit admits one machine and writes its file.
func (opts *admitOptions) admit(ctx context.Context, plane keyring.Admitter, name string, labels map[string]string) (admissionDoc, error) {
	p := plane.Plane
	signer, err := loginPublicKey(p)
	if err != nil {
		return admissionDoc{}, err
	}
	opener, recipient, err := join.NewOpener()
	if err != nil {
		return admissionDoc{}, err
	}
	file := join.Admission{Name: name, ExpiresAt: time.Now().Add(opts.expires), Plane: wire.CredentialPlane{URL: p.URL(), RootsPEM: p.RootsPEM()},
		Credential: secret.New("fm_"), Signer: signer, Secret: opener.Secret, Recipient: recipient}
	// The installation digest is a placeholder. The machine creates its installation ID, and names it when it joins.
	answer, err := plane.Admit(ctx, wire.AdmitRequest{InstallationDigest: secret.New("").Digest().Hex(), CredentialDigest: file.Credential.Digest().Hex(),
		Name: name, Labels: labels, ExpiresS: opts.expires.Seconds()})
	if compat.RejectsField(err, "expires_s") {
		return admissionDoc{}, tooold.Plane("to admit machines in advance").
			WithHint("update planed, or let the machine show a code for fleet approve")
	}
	if err != nil {
		return admissionDoc{}, err
	}
	if err := refuseKnown(p, answer.Machine); err != nil {
		return admissionDoc{}, err
	}
	file.Machine = answer.Machine
	file.Gate = answer.Gate
	if err := opts.store(p, &file, opener); err != nil {
		_, deleteErr := plane.Delete(ctx, file.Machine)
		if deleteErr != nil {
			return admissionDoc{}, fault.Of(err).WithHint("the admission is useless without its file; to withdraw it, run: fleet delete %s", file.Machine)
		}
		return admissionDoc{}, errors.Join(err, p.ForgetAdmission(file.Machine))
	}
	return admissionDoc{file.Machine, name, opts.file(name), wire.Time{Time: file.ExpiresAt}}, p.NoteFirstLabels(file.Machine, labels)
}

// store writes the file last, so that no machine can join before this computer is able to open its address.
func (opts *admitOptions) store(p *operator.Plane, file *join.Admission, opener join.Opener) error {
	if err := p.KeepAdmission(file.Machine, operator.Admission(opener)); err != nil {
		return err
	}
	// The stored name keeps the plane from exchanging the names of machines (R37).
	if err := p.KeepAddress(file.Machine, operator.Address{Name: file.Name}); err != nil {
		return err
	}
	if err := addOneTimeKeys(p, file); err != nil {
		return err
	}
	content, err := file.Encode()
	if err != nil {
		return err
	}
	if err := durable.CreateFile(opts.file(file.Name), content, 0o600); err != nil {
		return fmt.Errorf("cannot write the admission: %w", err)
	}
	return nil
}

// addOneTimeKeys lets every member of a team give orders to the machine, also without this computer (R7).
func addOneTimeKeys(p *operator.Plane, file *join.Admission) (err error) {
	if !p.SharesAdmissions() {
		return nil
	}
	file.OneTime, err = join.NewOneTime()
	if err != nil {
		return err
	}
	public, err := file.OneTime.Public()
	if err != nil {
		return err
	}
	return p.NoteOneTimeKeys(file.Machine, public)
}

// loginPublicKey returns the key with which the person logged in, in the format of authorized_keys.
func loginPublicKey(p *operator.Plane) (string, error) {
	key := p.PublicKey()
	if key == "" {
		return "", fault.New(fault.NeedPerson, wire.CodeLoginRequired, "this computer has not stored your public login key").WithHint("fleet login %s", command.Quote(p.URL()))
	}
	return key, nil
}

// refuseKnown returns an error unless the ID that the plane gave a new machine is new to this computer. Otherwise the
// plane could send the orders of a known machine to the new one (R37).
func refuseKnown(p *operator.Plane, machine string) error {
	address, err := p.Address(machine)
	if err != nil {
		return err
	}
	links, err := p.Links()
	if err != nil {
		return err
	}
	linked := slices.ContainsFunc(links, func(l operator.Link) bool { return l.Machine == machine })
	if wire.IsMachineID(machine) && address == (operator.Address{}) && !linked {
		return nil
	}
	return fault.New(fault.Refused, "machine_known", "the plane gave the new machine the ID %q, which is malformed or belongs to another machine", machine)
}
