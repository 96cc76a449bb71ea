package batch

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// An entry of --each is chosen by the name under which this computer or its team knows a machine, or by a signed label,
// and is sealed for that machine alone. The plane's name only has to agree, so a plane cannot move an entry.

// EachSource returns the entry of a machine.
type EachSource func(EachReceiver) (*wire.OrderEach, error)

// EachReceiver is a machine that asks for its entry.
type EachReceiver struct {
	Name    string
	Labels  map[string]string // as the team has signed them
	Address order.Address
	// OneTime is the address of the machine's admission, if the team still has it.
	OneTime order.Address
	// Unjoined is set if the address is that of an admission, and the person has not accepted that. A source returns it
	// instead of sealing an entry.
	Unjoined error
}

// EachDir is the directory of --each.
type EachDir string

// Name returns the name under which an entry arrives.
func (d EachDir) Name() (wire.Exact, error) {
	whole, err := filepath.Abs(string(d))
	if err != nil {
		return "", err
	}
	info, err := os.Stat(whole)
	if err != nil {
		return "", fault.Usagef("cannot use --each: %w", err)
	}
	if !info.IsDir() || whole == "/" {
		return "", fault.Usagef("--each must be a directory with one file or directory per machine; %s is not a directory", string(d))
	}
	return wire.Exact(filepath.Base(whole)), nil
}

// IsIn reports whether the directory lies below an absolute path.
func (d EachDir) IsIn(path string) bool {
	whole, _ := filepath.Abs(string(d)) // Name has reported the error
	below, err := filepath.Rel(path, whole)
	return err == nil && filepath.IsLocal(below)
}

// maxEachArchive leaves room in wire.MaxOrderEach for the encryption.
const maxEachArchive = wire.MaxOrderEach - 1<<10

var errEachTooLarge = fmt.Errorf("it is larger than %d KiB; send large files with --file", maxEachArchive>>10)

// boundedBuffer fails instead of growing beyond maxEachArchive.
type boundedBuffer struct{ data []byte }

func (b *boundedBuffer) Write(p []byte) (int, error) {
	if len(b.data)+len(p) > maxEachArchive {
		return 0, errEachTooLarge
	}
	b.data = append(b.data, p...)
	return len(p), nil
}

// Archive packs the entry of a machine or a label under the name "as".
func (d EachDir) Archive(machine string, as wire.Exact) ([]byte, error) {
	path := filepath.Join(string(d), machine)
	if !d.has(machine) {
		return nil, fault.New(fault.NotFound, orderspec.CodeNoEntry, "no order was created because %s has no file named after the machine%s", string(d), orderspec.NearMiss(machine, d.Names()))
	}
	var archive boundedBuffer
	packer := filearchive.NewPacker(&archive)
	packer.Symlinks = true
	err := packer.AddAs(path, string(as))
	if err == nil {
		err = packer.Close()
	}
	if err != nil {
		return nil, fault.Usagef("cannot use %s for --each: %w", path, err)
	}
	return archive.data, nil
}

// Source reads the entries from the directory.
func (d EachDir) Source(as wire.Exact) EachSource {
	return func(to EachReceiver) (*wire.OrderEach, error) {
		if to.Unjoined != nil {
			return nil, to.Unjoined
		}
		name, err := d.Choose(to.Name, to.Labels)
		if err != nil {
			return nil, err
		}
		archive, err := d.Archive(name, as)
		if err != nil {
			return nil, err
		}
		digest := hmac.New(sha256.New, []byte(to.Address.Audience))
		digest.Write(archive)
		return SealEach(as, archive, hex.EncodeToString(digest.Sum(nil)), to.Address)
	}
}

// SealEach encrypts an entry for its machine.
func SealEach(as wire.Exact, archive []byte, digest string, address order.Address) (*wire.OrderEach, error) {
	sealed, err := depot.Seal([]string{address.Recipient}, archive)
	return &wire.OrderEach{Name: as, Digest: digest, Sealed: sealed}, err
}

// addEach gives each addressee its entry, or an error. A machine whose entry is withheld has not failed, so it is
// only named, and leaves the plan.
func (p *Plan) addEach() {
	var withheld []*Addressee
	for _, a := range withoutError(p.Addressees) {
		a.Err = p.by.addSecrets(a)
		if fault.CodeOf(a.Err) == orderspec.CodeWithheld {
			withheld = append(withheld, a)
		}
	}
	nameInHints(withheld)
	if len(withheld) < len(p.Addressees) {
		p.Addressees = slices.DeleteFunc(p.Addressees, func(a *Addressee) bool { return a.Err != nil && fault.Of(a.Err).Code == orderspec.CodeWithheld })
		p.Withheld = slices.Clone(withheld)
		noteWithheld(p.by.Progress, withheld)
	}
}

// addSecrets sets the addressee's entry. It returns an error if the machine must not get that entry, or the job's variables.
func (c *Client) addSecrets(a *Addressee) error {
	switch {
	case a.job.Each != nil:
		to, err := c.ReceiverOf(a.Machine, a.address, a.job.WithEach)
		if err == nil {
			a.each, err = a.job.Each(to)
		}
		return err
	case a.job.SecretEnv:
		labels, err := c.labelsOf(a.ID)
		return cmp.Or(err, checkConfirmed(labels, "--env-file"))
	}
	return nil
}

func checkConfirmed(labels map[string]string, flag string) error {
	if _, unconfirmed := labels[naming.UnconfirmedLabel]; !unconfirmed {
		return nil
	}
	return fault.New(fault.Refused, orderspec.CodeWithheld, "no order was created because %s requires a confirmed machine", flag).
		WithSteps(remedy.Fix("if the machine is yours, run", "label", "MACHINE", naming.UnconfirmedLabel+"-"))
}

// wordsInHint is how many folded names a hint has at most.
const wordsInHint = 8

// nameInHints replaces the word MACHINE in the addressees' hints, so that one command helps all machines with the same cause.
func nameInHints(addressees []*Addressee) {
	byCause := map[string][]*Addressee{}
	for _, a := range addressees {
		why := fault.Of(a.Err).Msg
		byCause[why] = append(byCause[why], a)
	}
	for _, same := range byCause {
		var names []string
		for _, a := range same {
			names = append(names, a.Label())
		}
		words := nameset.Fold(names)
		words = words[:min(len(words), wordsInHint)] // the next run names the others
		why := fault.Of(same[0].Err)
		steps := why.Steps()
		for i := range steps {
			steps[i].Command = fault.ForMachine(steps[i].Command, printable.Shell(words...))
		}
		named := why.WithSteps(steps...)
		for _, a := range same {
			a.Err = named
		}
	}
}

func noteWithheld(progress Printer, addressees []*Addressee) {
	for len(addressees) > 0 {
		why := fault.Of(addressees[0].Err)
		var names []string
		addressees = slices.DeleteFunc(addressees, func(a *Addressee) bool {
			same := fault.Of(a.Err).Msg == why.Msg
			if same {
				names = append(names, a.Label())
			}
			return same
		})
		progress.Notef("fleet: %s: %s; %s", phrase.Names(names), why.Msg, why.Hint)
	}
}

// ReceiverOf returns an error if a machine must get no entry, because somebody else could be in its place.
func (c *Client) ReceiverOf(m lookup.Machine, address order.Address, withEach bool) (EachReceiver, error) {
	p := c.Plane
	to := EachReceiver{Address: address}
	var err error
	if to.Name, err = knownName(p, m); err != nil {
		return to, err
	}
	if to.Labels, err = c.labelsOf(m.ID); err != nil {
		return to, err
	}
	if err := checkConfirmed(to.Labels, "--each"); err != nil {
		return to, err
	}
	oneTime, err := p.Admissions().OneTimeKeys(m.ID)
	to.OneTime = oneTime.Address
	if !withEach && address == oneTime.Address {
		to.Unjoined = fault.New(fault.Refused, orderspec.CodeWithheld, "no order was created because anyone with the admission file could read the --each file").
			WithSteps(remedy.Fix("wait until the machine has joined, or accept the risk with --with-each"))
	}
	return to, err
}

// knownName returns the name that chooses a machine's entry.
func knownName(p *localstate.Plane, m lookup.Machine) (string, error) {
	known, err := p.Machines().Address(m.ID)
	if err != nil {
		return "", err
	}
	if known.Name == "" && m.Link != nil && !p.Team().Mode().HasChain() { // a team says which names of links are confirmed
		known.Name = m.Link.Name
	}
	if known.Name == "" || known.Name != m.Name {
		renamed := fault.New(fault.Refused, "renamed", "no order was created because the machine is named %q on the plane, but %q on this workstation", printable.Line(m.Name), known.Name).
			WithSteps(remedy.Fix("if the plane's name is right, run", "rename", m.ID, m.Name))
		return "", p.Membership().OrPull(renamed)
	}
	return known.Name, p.Entries().CheckNameIsFree(m.ID, known.Name)
}

// Choose is orderspec.ChooseEntry for the entries in the directory.
func (d EachDir) Choose(machine string, labels map[string]string) (string, error) {
	return orderspec.ChooseEntry(machine, labels, d.has)
}

func (d EachDir) has(name string) bool {
	return orderspec.IsEntryName(name) && !lacks(os.DirFS(string(d)), name)
}
