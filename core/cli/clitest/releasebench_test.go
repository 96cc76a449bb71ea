//go:build integration

package clitest

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
)

// BenchmarkReleases times the real programs with a team whose machines all have ten releases.
func BenchmarkReleases(b *testing.B) {
	for _, machines := range []int{500, 1000} {
		b.Run(fmt.Sprint(machines), func(b *testing.B) {
			fleet := teamWithReleases(b, b.TempDir(), machines, 10)
			for _, args := range [][]string{{"release", "ls"}, {"release", "sync"}} {
				b.Run(args[1], func(b *testing.B) {
					for b.Loop() {
						fleet(args...)
					}
				})
			}
			if out := fleet("release", "ls"); strings.Count(out, fmt.Sprintf(" %d ", machines)) != 10 {
				b.Errorf("not all machines are current: %s", out)
			}
		})
	}
}

// teamWithReleases returns a function that runs fleet as a member, and returns its output.
func teamWithReleases(b *testing.B, dir string, machines, releases int) func(args ...string) string {
	env := map[string]string{"HOME": dir + "/home", "PATH": binaries}
	getenv := func(name string) string { return env[name] }
	must := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	run := func(program string, args ...string) string {
		cmd := exec.Command(program, args...)
		cmd.Dir = dir
		cmd.Env = []string{"HOME=" + env["HOME"], "PATH=" + env["PATH"]}
		out, err := cmd.CombinedOutput()
		if err != nil {
			b.Fatalf("%s: the command failed: %v, output %.2000s", args, err, out)
		}
		return string(out)
	}
	fleet := func(args ...string) string { return run(bin("fleet"), args...) }

	p, err := newPlane(b.Context(), dir+"/plane")
	must(err)
	b.Cleanup(p.stop)

	must(p.save(b.Context(), getenv))
	for i := range machines {
		must(p.addKiosk(b.Context(), getenv, fmt.Sprint("kiosk-", i)))
	}

	run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "key")
	fleet("person", "add", "dana", "--role", "owner", "--out", "invitation")
	fleet("login", "--key", dir+"/key", "--invite-file", "invitation")
	use, stop, err := startDepot(dir+"/depot", dir+"/key.pub")
	must(err)
	b.Cleanup(stop)

	fleet(use...)
	fleet("team", "init", "team")
	if machines == 0 {
		return fleet
	}

	fleet("label", "--all", "role=kiosk")
	for i := range releases {
		fleet("run", "-l", "role=kiosk", "--release", fmt.Sprintf("app%d=v1", i), "--detach", "--", "true")
		var group errgroup.Group
		group.SetLimit(8)

		for name := range p.machines {
			group.Go(func() error {
				_, err := p.install(b.Context(), name, "")
				return err
			})
		}

		must(group.Wait())
		p.stop() // the plane forgets how many changes the person has made
		must(p.start(b.Context(), steady))
	}

	fleet("release", "sync") // records that the versions are good
	return fleet
}
