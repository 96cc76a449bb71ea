//go:build integration

package access

import (
	"bytes"
	"crypto/ed25519"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	agentorder "fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// person is a teamlist.SigningKey. The same name gives the same key.
type person string

const admin, job, emergency, stranger person = "admin", "job", "emergency", "stranger"

func (p person) signer() ssh.Signer {
	seed := make([]byte, ed25519.SeedSize)
	copy(seed, p)
	return must(ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed)))
}

func (p person) PublicKey() (ssh.PublicKey, error) { return p.signer().PublicKey(), nil }

func (p person) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, p.signer(), namespace)
}

func (p person) key() wire.Signer { return signerfile.FullAccessSigner(p.signer().PublicKey()) }

// computer is the administrator's.
type computer struct {
	dir string
	pin teamlist.Digest
	own *depot.AgeKey
}

func newComputer(t *testing.T) computer {
	c := computer{dir: t.TempDir(), own: must(depot.NewAgeKey())}
	first := teamlist.Member{Name: string(admin), Admin: true, Keys: []string{admin.key().PublicKey}}
	c.pin = must(teamdir.Create(c.dir, first, c.own.PublicKey(), teamlist.CarrierGit, admin))
	return c
}

func (c computer) read() *teamdir.AcceptedState {
	return must(teamdir.ReadAndVerify(c.dir, teamdir.InitialAcceptedState(string(c.pin))))
}

func (c computer) writer() teamdir.Writer {
	accepted := c.read()
	return teamdir.Writer{Accepted: accepted, SigningKey: admin, WorkstationAgeKey: c.own.PublicKey(), TeamKeys: accepted.OpenTeamKeys(c.own, nil)}
}

// forge lets the administrator make a change in a copy of the directory. It puts the new files into the real directory with
// the job as their signer, and returns them as an update for machines.
func (c computer) forge(t *testing.T, change func(teamdir.Writer)) teamlist.Update {
	draft := c
	draft.dir = t.TempDir()
	check(os.CopyFS(draft.dir, os.DirFS(c.dir)))
	change(draft.writer())

	update := c.read().Chain.ListsToSend.UpdateSince("")
	for _, path := range must(filepath.Glob(draft.dir + "/*/*")) {
		name := strings.TrimPrefix(path, draft.dir+"/")
		text := teamlist.SignedFile(must(os.ReadFile(path))).SignedText()
		if _, err := os.Stat(filepath.Join(c.dir, name)); err == nil {
			continue
		}

		forged := must(teamlist.Sign(bytes.ReplaceAll(text, []byte(admin.key().Fingerprint), []byte(job.key().Fingerprint)), job))
		check(os.MkdirAll(filepath.Join(c.dir, filepath.Dir(name)), 0o755))
		check(os.WriteFile(filepath.Join(c.dir, name+"0"), forged, 0o644))

		switch filepath.Dir(name) {
		case teamdir.ListsDir:
			update.Lists = append(update.Lists, forged)
			update.HeadDigest = forged.TextDigest()
		case teamdir.PeopleDir:
			update.Additions = append(update.Additions, forged)
		}
	}

	return update
}

// machine has the team's keys, and an emergency key that the team does not know.
type machine struct {
	teamdir.Machine
	data string
	gate agentorder.Gate
}

// newMachine takes a name of one hexadecimal letter.
func newMachine(t *testing.T, name string, lists *teamlist.Membership) *machine {
	key := must(orderformat.NewDecryptionKey())
	audienceKey := orderformat.AudienceKey{Audience: strings.Repeat(name, 64), EncryptionKey: key.Recipient()}
	m := &machine{data: t.TempDir(), ID: wire.NewMachineID(), Name: name, AudienceKey: audienceKey.String()}
	m.gate = agentorder.Gate{MachineID: func() string { return m.ID }, AudienceKey: audienceKey, Decrypter: key, Verify: agentorder.NewVerifier(m.signers)}
	must(signers.AddOrUpdate(m.data, []wire.Signer{emergency.key()}, signers.LocalChangeNumber))
	check(signers.AcceptTeamList(t.Context(), m.data, lists.TeamListWithUpdate(lists.InitialUpdate()), signers.LocalChangeNumber, func(c signers.TeamListChange) error {
		_, _, err := signers.SyncWithTeamList(m.data, c.TeamList, false, signers.LocalChangeNumber)
		return err
	}))
	return m
}

func (m *machine) signers() ([]wire.Signer, error) { return signers.ListReadable(m.data) }

// follow gives the machine an update, as any order does.
func (m *machine) follow(t *testing.T, u teamlist.Update) error {
	_, err := signers.ApplyDelivery(t.Context(), m.data, signers.TeamListDelivery{Update: u,
		IsFromFullSigner: func() bool { return false }, UpdateAuthorizedKeys: func(signerfile.TeamList) error { return nil }})
	return err
}

// starts reports whether the machine admits an order with the job's work, and accepts the job as its author.
func (m *machine) starts(o wire.Order, signer person, now time.Time) bool {
	o.Schema = wire.SchemaOrderText
	o.ID = "order"
	o.Machine = m.ID
	o.Audience = m.gate.AudienceKey.Audience
	o.Recipient = m.gate.AudienceKey.EncryptionKey
	o.SignedAt = wire.HashedTime{Time: now}
	o.ExpiresAt = wire.HashedTime{Time: now.Add(time.Hour)}
	text := must(o.TextToSign())
	sealed := must(m.gate.AudienceKey.SealOrder(&o, text, must(signer.Sign(text, wire.NamespaceOrder)))).SealedOrder

	_, by, err := m.gate.OpenAndVerify(o.ID, sealed)
	if err == nil && signer != job {
		err = agentorder.CheckAuthorStillValid(m.signers, o.Audience, job.key().Fingerprint, o.Release, agentorder.Clocks{Machine: now, Plane: now})
	}

	return err == nil && !by.Expired(now)
}
