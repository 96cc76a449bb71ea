package team

import (
	"crypto/ed25519"
	"errors"
	"sync"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

type keyInMemory struct{ signer ssh.Signer }

func (k keyInMemory) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }

func (k keyInMemory) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}

const jobsPlane = "https://p.example"

// startJob does what a job does before it uses a name, once it has noticed that the directory has changed.
func startJob(t *testing.T, dirs localstate.Dirs, dir, pin string) {
	p, err := dirs.OpenPlane(jobsPlane)
	if err = errors.Join(err, AcceptDir(t.Context(), dirs, dir, pin)); err != nil {
		t.Error(err)
		return
	}

	v, err := dirs.CachedTeamView(dir)
	if err == nil {
		err = p.Membership().SetTeamAndMerge(t.Context(), dirs, v)
	}
	if err != nil {
		t.Error(err)
	}
}

func TestParallelJobsFlushNoMoreThanOne(t *testing.T) { // R56
	flushtest.Run(t, func(disk *flushtest.Disk) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}

		signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
		check(err)
		computer, err := depot.NewAgeKey()
		check(err)
		dir, key := t.TempDir(), keyInMemory{signer}
		admin := teamlist.Member{Name: "dana", Admin: true, Keys: []string{signerfile.FullAccessSigner(signer.PublicKey()).PublicKey}}
		pin, err := teamdir.Create(dir, admin, computer.PublicKey(), teamlist.CarrierGit, key)
		check(err)

		newWorkstation := func() localstate.Dirs {
			env := map[string]string{"HOME": t.TempDir()}
			dirs := localstate.DirsOf(func(name string) string { return env[name] })
			_, err := dirs.SaveLogin(t.Context(), jobsPlane, "", "SHA256:x", wire.LoginAnswer{SessionToken: "fs_x", Person: "dana"})
			check(err)
			startJob(t, dirs, dir, string(pin))
			return dirs
		}
		quiet, busy := newWorkstation(), newWorkstation()

		id := wire.NewMachineID()
		entry := func(m teamdir.Machine) func(teamdir.Writer) error {
			return func(w teamdir.Writer) error {
				_, err := w.WriteChanges(teamdir.Settings{PlaneURL: jobsPlane}, []teamdir.Machine{m})
				return err
			}
		}
		link := &teamdir.Link{Host: "db.example", Account: "dana", ServiceScope: "user", ServiceManager: "systemd", DataDir: "/data", RuntimeDir: "/run"}
		for _, c := range []struct {
			name   string
			change func(teamdir.Writer) error
		}{
			{"admission", entry(teamdir.Machine{ID: id, Name: "db"})},
			{"link", entry(teamdir.Machine{ID: id, Name: "db", Link: link})},
			{"name and label", entry(teamdir.Machine{ID: id, Name: "old", Link: link, Labels: map[string]string{"env": "prod"}})},
			{"deletion", entry(teamdir.Machine{ID: id, Name: "old", Deleted: true})},
			{"member", func(w teamdir.Writer) error {
				members := []teamlist.Member{admin, {Name: "mo", Keys: []string{keyLineOf("mo", "")}}}
				_, err := w.ReplaceList(teamlist.Roster{Members: members}, true)
				return err
			}},
		} {
			accepted, err := teamdir.ReadAndVerify(dir, &teamdir.AcceptedState{View: teamdir.View{TrustAnchor: string(pin)}})
			check(err)
			check(c.change(teamdir.Writer{Accepted: accepted, SigningKey: key, WorkstationAgeKey: computer.PublicKey(), TeamKeys: accepted.OpenTeamKeys(computer, nil)}))

			one := disk.Count(func() { startJob(t, quiet, dir, "") })
			six := disk.Count(func() {
				var jobs sync.WaitGroup
				for range 6 {
					jobs.Go(func() { startJob(t, busy, dir, "") })
				}
				jobs.Wait()

				_, err := Accept(t.Context(), busy, accepted.View.MemberList.TeamID, dir, "") // as a job that syncs does
				check(err)
			})
			if one == 0 || six != one {
				t.Errorf("%s: got %d flushes for six jobs, and %d for one", c.name, six, one)
			}
		}
	})
}
