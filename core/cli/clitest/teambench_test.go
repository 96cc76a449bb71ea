//go:build integration

package clitest

import (
	"crypto/ed25519"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// BenchmarkTeamInDepot has 300 lists of 30 members, and 1,000 machines with a file each.
func BenchmarkTeamInDepot(b *testing.B) {
	dir := b.TempDir()
	fleet := teamWithReleases(b, dir, 0, 0)
	dirs := localstate.DirsOf(func(name string) string { return map[string]string{"HOME": dir + "/home"}[name] })
	v := orPanic(dirs.CachedTeamView(dir + "/team"))
	state := orPanic(dirs.TeamStateDir(v.MemberList.TeamID))
	outbox := teamdir.Outbox(filepath.Join(state, localstate.TeamOutboxDir))
	key := benchKey{orPanic(ssh.ParsePrivateKey(orPanic(os.ReadFile(dir + "/key"))))}
	growTeam(teamdir.Writer{Accepted: orPanic(teamdir.ReadAndVerify(v.Dir, teamdir.InitialAcceptedState(v.ListDigest))), SigningKey: key, BeforeWrite: outbox.Add})
	fleet("team", "save")

	b.Run("nothing new", func(b *testing.B) {
		v := orPanic(dirs.CachedTeamView(v.Dir))
		var times []time.Duration
		for b.Loop() {
			for range 25 {
				start := time.Now()
				remote := depot.BuiltIn{
					Client: depot.NewClient(v.Settings.Depot.URL, v.Settings.Depot.Pin, depot.Route{}),
					Pass:   orPanic(dirs.TeamDepotPass(v.MemberList.TeamID, nil)),
				}
				mirror := teamdir.Mirror{Dir: v.Dir, LedgerPath: filepath.Join(state, localstate.TeamLedgerFile), Outbox: outbox, Remote: remote}
				if !orPanic(mirror.IsInSync(b.Context(), v)) {
					b.Fatal("the directory is not current")
				}
				remote.Close()
				times = append(times, time.Since(start))
			}
		}

		slices.Sort(times)
		b.ReportMetric(float64(times[len(times)/2]), "ns/op") // the median of one request
		b.ReportMetric(float64(times[0]), "best-ns")
	})

	b.Run("new computer", func(b *testing.B) {
		var cpu time.Duration
		for b.Loop() {
			b.StopTimer()
			home := b.TempDir()
			fleet("team", "add-key", "key.pub", "--invite", home+"/invite")
			login := exec.Command(bin("fleet"), "login", "--invite-file", home+"/invite", "--key", dir+"/key")
			login.Env = []string{"HOME=" + home, "PATH=" + binaries}
			b.StartTimer()
			if out, err := login.CombinedOutput(); err != nil {
				b.Fatalf("the command failed: %v, output %s", err, out)
			}
			cpu += login.ProcessState.UserTime() + login.ProcessState.SystemTime()
		}

		b.ReportMetric(cpu.Seconds()/float64(b.N), "cpu-s/op")
	})
}

func growTeam(w teamdir.Writer) {
	for i := range 1000 {
		letters := strings.Map(func(digit rune) rune { return digit - '0' + 'a' }, fmt.Sprintf("%025d", i))
		m := teamdir.Machine{ID: "m_" + letters + "a", Name: fmt.Sprint("kiosk-", i), Labels: map[string]string{"role": "kiosk"}}
		orPanic(w.WriteChanges(*w.Accepted.View.Settings, []teamdir.Machine{m}))
	}

	var files []teamlist.SignedFile
	for head := w.Accepted.Chain.ListsToSend.CurrentList; head.VersionNumber < 300; {
		list := teamlist.List{TeamAgeKey: head.TeamAgeKey, DirectoryCarrier: head.DirectoryCarrier, DirectoryAgeKey: head.DirectoryAgeKey, Roster: head.Clone()}
		if len(list.Members) < 30 {
			public := ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32d", head.VersionNumber)).Public()
			list.Members = append(list.Members, teamlist.Member{
				Name: fmt.Sprint("p", head.VersionNumber),
				Keys: []string{signerfile.FullAccessSigner(orPanic(ssh.NewPublicKey(public))).PublicKey},
			})
		}
		head = orPanic(teamlist.SignList(list, w.SigningKey, head))
		files = append(files, head.File)
	}

	orPanic(w.AddLists(files))
}

// orPanic ends the benchmark after an error.
func orPanic[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// benchKey is a teamlist.SigningKey.
type benchKey struct{ signer ssh.Signer }

func (k benchKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }

func (k benchKey) Sign(message []byte, namespace string) ([]byte, error) {
	return artifact.Sign(message, k.signer, namespace)
}
