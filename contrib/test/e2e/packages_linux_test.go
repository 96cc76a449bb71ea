//go:build integration

package e2e

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
)

// station is a lab host on which fleet itself is installed. It runs the plane as a service. The account
// dana is the operator, and the account mo is the machine. No program of the checkout runs there.
type station struct {
	*world
	h      *lab.Host
	before []string
}

func newStation(t *testing.T) *station {
	w := newWorld(t)
	w.stopPlane()
	s := &station{world: w, h: w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "mo"}}})}
	if err := s.h.Put("dana", w.lab.KeyPath(), "key", 0o600); err != nil {
		t.Fatal(err)
	}

	// Turn off the indexing of manual pages, because it is slow. Also remove dpkg's configuration, because in
	// container images it excludes manual pages.
	s.as("root", "rm -f /var/lib/man-db/auto-update /etc/dpkg/dpkg.cfg.d/*")
	s.local("cp", "-R", released.First.Need(t).Bin, s.h.Root()+"/root/released")
	s.local("cp", "contrib/units/planed.service", s.h.Root()+"/root/")
	s.before = s.newFiles()
	return s
}

func (s *station) as(account, script string) string {
	s.t.Helper()
	return s.sh(s.h, account, "set -ex\n"+script)
}

// local runs a program in the checkout.
func (s *station) local(name string, args ...string) {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), name, args...)
	cmd.Dir = "../../.."
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s %q: the command failed: %v, output %s", name, args, err, out)
	}
}

// make runs a Makefile target with the programs that are already built, and returns the number of artifacts. Under
// `make test-releases`, the artifacts of all platforms are used. Otherwise, only the one for this platform is used.
func (s *station) make(args ...string) (artifacts int) {
	s.t.Helper()
	built, _ := filepath.Glob(bin + "/artifacts/fleet-agent-*.json")
	if artifacts = len(built); artifacts < 4 {
		args, artifacts = append(args, "PLATFORMS=linux-"+runtime.GOARCH), 1
	}
	s.local("make", append(args, "--old-file=artifacts", "--old-file=build", "BIN="+bin)...)
	return artifacts
}

// newFiles returns the paths that exist in the lab host's system directories, but not on the computer that runs the
// test.
func (s *station) newFiles() (paths []string) {
	others := regexp.MustCompile(`^/var/(lib/(dpkg|rpm|systemd)|log/(journal|dpkg.log|lastlog|faillog|[bw]tmp))|^/etc/(\w+-|.pwd.lock)$`)
	for _, dir := range []string{"/usr", "/etc", "/opt", "/var/lib", "/var/log"} {
		filepath.WalkDir(s.h.Changes()+dir, func(path string, _ fs.DirEntry, err error) error {
			path = strings.TrimPrefix(path, s.h.Changes())
			if _, absent := os.Lstat(path); err == nil && absent != nil && !others.MatchString(path) {
				paths = append(paths, path)
			}
			return nil
		})
	}
	return paths
}

func (s *station) checkNoTrace() {
	s.t.Helper()
	if left := slices.DeleteFunc(s.newFiles(), func(p string) bool { return slices.Contains(s.before, p) }); len(left) > 0 {
		s.t.Fatalf("these files are left: %q", left)
	}
	s.nothing(s.h, "root", "getent passwd fleet; getent group fleet; grep -lE '^(planed|fleet|agentd)' /proc/[0-9]*/comm")
}

const (
	addPlaneAccount = "useradd --system --home-dir /var/lib/fleet fleet; install -d -o fleet -g fleet -m 700 /var/lib/fleet; systemctl daemon-reload\n"
	createPlane     = "runuser -u fleet -- planed init --data /var/lib/fleet --url https://HOST:8443 --owner NAME\n  systemctl enable --now planed\n"
	deletePlane     = "rm -rf /var/lib/fleet /var/log/fleet && userdel fleet\n"
)

// begin creates the plane, installs the agent, and runs a command over a shared connection. That connection must
// start no automatic update: the mux looks for a newer artifact two seconds later, and an upgrade may have brought one by then.
func (s *station) begin() {
	s.t.Helper()
	out := s.as("root", strings.NewReplacer("HOST", "localhost", "NAME", "dana").Replace(createPlane)+
		"install -o dana -m 600 /var/lib/fleet/owner.invite /home/dana/")
	s.as("dana", fmt.Sprintf(`fleet login https://localhost:8443 --ca-pin %s --invite-file owner.invite --key key
fleet install mo@h1 -i key --name box --fingerprint %s
fleet mux start
test "$(FLEET_UPDATES=never fleet exec box -- id -un)" = mo`, regexp.MustCompile(`sha256:\w+`).FindString(out), s.fingerprint(s.h)))
}

// beginReleased is like begin, but uses the released programs. That release has no packages, so beginReleased copies
// the programs by hand, as people did.
func (s *station) beginReleased(prefix string) {
	s.t.Helper()
	s.as("root", fmt.Sprintf(`cp -R released %[1]s/lib/fleet
mv %[1]s/lib/fleet/planed %[1]s/bin/
ln -s ../lib/fleet/fleet %[1]s/bin/
sed s,/usr/bin,%[1]s/bin, planed.service >/etc/systemd/system/planed.service
`, prefix)+addPlaneAccount)
	s.begin()
	s.as("dana", "fleet mux stop") // its socket has a path that today's fleet does not know, so it would idle for ten minutes
}

// checkUpgraded checks that the new plane runs, and that the new fleet updates the old agent.
func (s *station) checkUpgraded() {
	s.t.Helper()
	s.as("root", `cmp "$(command -v planed)" "/proc/$(systemctl show -P MainPID planed)/exe"
rm /etc/systemd/system/planed.service
rm -f /usr/lib/fleet/fleet-front /usr/local/lib/fleet/fleet-front # copied by hand, and replaced by no file of this version
systemctl daemon-reload
systemctl reenable planed`)

	s.as("dana", `export FLEET_UPDATES=never
fleet mux start
fleet exec box -- true 2>&1 | grep 'fleet update'`)
	if shown := s.as("dana", "fleet show box --json"); !strings.Contains(shown, released.First.Name()) {
		s.t.Fatalf("want the released agent at the new plane, got %s", shown)
	}

	s.as("dana", `version=$(fleet version | cut -d' ' -f2)
fleet update box
test "$(fleet exec box -- sh -c '"$FLEET_AGENTD" version')" = "agentd $version"`)
}

func (s *station) end() {
	s.t.Helper()
	s.as("dana", "fleet uninstall box; fleet mux stop; rm -rf .local/state/fleet .cache/fleet")
}

// checkShellsAndManual checks that man and the shells find their files.
func (s *station) checkShellsAndManual() {
	s.t.Helper()
	s.as("dana", `man fleet exec | grep 'fleet exec box -- uname -a'
man -w planed-serve fleet-selectors
bash -c '. /usr/share/bash-completion/bash_completion; _completion_loader fleet; complete -p fleet' | grep -w _fleet
zsh -c 'autoload compinit; compinit -u -D; echo $_comps[fleet] $_comps[planed]' | grep '_fleet _planed'
XDG_DATA_DIRS=/usr/local/share fish -c 'complete -C "planed ser"' | grep ^serve`)
}

// checkMacArchive checks that the formula names the archive, and that the archive has a Mac's programs and their lock.
func (s *station) checkMacArchive() {
	s.t.Helper()
	s.as("root", `cd dist
archive=$(echo fleet-*-darwin-arm64.tar.gz)
grep -F -A1 "/$archive" fleet.rb | grep "$(sha256sum <$archive | cut -c-64)"
mkdir mac
tar -xf $archive -C mac --strip-components 1
for program in bin/fleet lib/fleet/fleet-host lib/fleet/fleet-service-launchd; do
	test "$(od -An -tx1 -N8 mac/$program | tr -d ' ')" = cffaedfe0c000001 # Mach-O for arm64
done
grep "$(sha256sum <mac/lib/fleet/fleet-plugins | cut -c-64)" mac/lib/fleet/plugins.lock
ls mac/lib/fleet/artifacts/fleet-server-linux-*.json.sig
rm -r mac`)
}

// checkLinters accepts only the errors that every static program gets, the missing OpenPGP signature, and the
// test's missing compression.
func (s *station) checkLinters() {
	s.t.Helper()
	s.as("root", "mkdir /home/dana/dist; ln dist/*.deb dist/*.rpm /home/dana/dist/ || cp dist/*.deb dist/*.rpm /home/dana/dist/")
	report := s.as("dana", "lintian --tag-display-limit 0 dist/*.deb || true") // each linter needs minutes on a busy computer
	report += "\n" + s.as("dana", "rpmlint dist/*.rpm || true")
	s.as("root", "rm -r /home/dana/dist")
	accepted := regexp.MustCompile(`statically-linked-binary|no-binary|no-signature|uses-no-compression-for-data-tarball`)
	if !strings.Contains(report, "statically-linked-binary") || !strings.Contains(report, "2 packages and 0 specfiles checked") {
		s.t.Errorf("a linter did not run:\n%s", report)
	}

	for line := range strings.Lines(report) {
		isError := strings.HasPrefix(line, "E: ") || strings.Contains(line, ": E: ")
		if isError && !accepted.MatchString(line) {
			s.t.Errorf("linter output: got %v, want no errors but the accepted ones", line)
		}
	}
}

func TestArchiveBelongsToRootWithEitherTar(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"tar", "bsdtar"} {
		path, err := exec.LookPath(program)
		if err != nil {
			t.Skipf("%s is not installed", program)
		}
		const script = `mkdir "$1/bin" "$1/x"; ln -s "$2" "$1/bin/tar"; chown 1234:1234 "$1/x" 2>/dev/null || true
PATH=$1/bin:$PATH ../../pack/archive.sh 1 "$1/x" "$1"; tar --numeric-owner -tvf "$1/x.tar.gz"`
		out, err := exec.CommandContext(t.Context(), "sh", "-ec", script, "sh", t.TempDir(), path).CombinedOutput()
		if err != nil || !strings.Contains(string(out), " 0/0 ") {
			t.Errorf(`%s: the command: got error %v, output %s; want output containing " 0/0 " and no error`, program, err, out)
		}
	}
}

func TestPackagesInstallUpgradeAndRemove(t *testing.T) {
	tier.NotWithRace(t, "cross-compiling")
	t.Parallel()
	s := newStation(t)
	otherPlatforms := ""
	if tier.IsBeforeRelease() {
		otherPlatforms = "darwin-arm64"
	}

	artifacts := s.make("packages", "COMPRESSION=none", "CLI_PLATFORMS="+otherPlatforms, "DIST="+s.h.Root()+"/root/dist")
	t.Run("archive for macOS", func(t *testing.T) {
		tier.BeforeRelease(t)
		(&station{world: s.world.as(t), h: s.h}).checkMacArchive()
	})
	t.Run("linters", func(t *testing.T) {
		tier.BeforeRelease(t)
		(&station{world: s.world.as(t), h: s.h}).checkLinters()
	})

	s.as("root", fmt.Sprintf(`cd dist
sha256sum -c SHA256SUMS
ssh-keygen -Y check-novalidate -n fleet-packages -s SHA256SUMS.sig <SHA256SUMS
archive=$(ls fleet-*-linux-*.tar.gz | grep -v ^fleet-plane)
grep -F -A1 "/$archive" fleet.rb | grep "$(sha256sum <$archive | cut -c-64)"
mkdir /opt/fleet
for archive in *-linux-*.tar.gz; do tar -xf $archive -C /opt/fleet --strip-components 1; done
/opt/fleet/bin/planed version
set -- /opt/fleet/lib/fleet/artifacts/fleet-agent-*.json
test $# = %d
tar -xOf "${1%%.json}.tar.gz" THIRD_PARTY_NOTICES | grep -c 'Mozilla Public License'
cmp /opt/fleet/share/doc/fleet/THIRD_PARTY_NOTICES /opt/fleet/share/doc/fleet-plane/THIRD_PARTY_NOTICES
for manifest in "$@" /opt/fleet/lib/fleet/artifacts/fleet-server-*.json; do /opt/fleet/bin/fleet artifact verify $manifest; done

# A copy of fleet finds the other programs in PREFIX/lib/fleet and in /usr/libexec/fleet.
cp --remove-destination /opt/fleet/lib/fleet/fleet /opt/fleet/bin/
/opt/fleet/bin/fleet plugin describe service-systemd
mv /opt/fleet/lib/fleet /usr/libexec/
/opt/fleet/bin/fleet plugin describe service-systemd
rm -r /opt/fleet /usr/libexec/fleet`, artifacts))

	// On Debian, the database of rpm is empty, so rpm cannot check dependencies.
	const installRPM, removeRPM = "rpm -U --nodeps --replacepkgs dist/*.rpm\n", "rpm -e fleet fleet-plane\n"
	if out := s.as("root", installRPM); !strings.Contains(out, "planed setup --url https://HOST\n") {
		t.Errorf("the hint for the first run is missing: %s", out)
	}
	s.begin()
	s.as("root", installRPM+"systemctl is-active planed; systemctl is-enabled planed")
	s.end()
	if out := s.as("root", removeRPM+"test -s /var/lib/fleet/plane.db"); !strings.Contains(out, deletePlane) {
		t.Errorf("the hint about the kept data is missing: %s", out)
	}
	s.as("root", deletePlane+"rmdir /usr/share/zsh/site-functions || true") // on systems with rpm, this directory belongs to the system
	s.checkNoTrace()

	const installDeb, removeDeb = "dpkg -i dist/*.deb\n", "dpkg --purge fleet fleet-plane\n"
	s.as("root", installDeb+
		`test "$(stat -c %U:%a /var/lib/fleet)" = fleet:700; test -x /usr/share/fleet/notify/mail.sh; dpkg -s fleet-plane | grep "^Recommends: curl"`)
	s.checkShellsAndManual()
	s.as("root", removeDeb)
	s.checkNoTrace()

	s.beginReleased("/usr")
	s.as("root", installDeb)
	s.checkUpgraded()
	s.as("root", "dpkg -i dist/fleet-plane*.deb; systemctl is-active planed; systemctl is-enabled planed")
	s.end()
	s.as("root", removeDeb+"test -s /var/lib/fleet/plane.db\n"+deletePlane)
	s.checkNoTrace()
}

func TestInstallFromSourceUpgradeAndRemove(t *testing.T) {
	tier.BeforeRelease(t)
	t.Parallel()
	s := newStation(t)
	destination := "DESTDIR=" + s.h.Root()
	s.make("install", destination, "PREFIX=/opt/my fleet")
	s.as("root", "cd '/opt/my fleet'; touch bin/outdated bin/foreign; echo ./bin/outdated >>lib/fleet/installed")
	s.make("install", destination, "PREFIX=/opt/my fleet")
	s.as("dana", "cd '/opt/my fleet'; test ! -e bin/outdated; bin/fleet plugin describe service-systemd")
	s.make("uninstall", destination, "PREFIX=/opt/my fleet")
	s.as("root", "cd /opt; rm 'my fleet/bin/foreign'; rmdir -p 'my fleet/bin'")
	s.checkNoTrace()

	// install.sh runs on this computer, because Go has its build cache here. It builds the last commit, and installs
	// only to the host's disk.
	checkout, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}

	s.local("cp", "contrib/install.sh", s.dir)
	install := []string{"-C", s.dir, "-u", "FLEET_SIGN_KEY", destination, "PREFIX=/usr/local",
		"PLATFORMS=linux-" + runtime.GOARCH, "XDG_STATE_HOME=" + s.dir + "/my state", "./install.sh"}
	for url, want := range map[string]string{
		"--upload-pack=x": "usage:", "file://" + s.dir + "/nothing": "cannot clone", "file://" + checkout + "#nothing": "no branch, tag or commit nothing",
		checkout + "#" + released.First.Commit: "not a version of fleet that has make install",
	} {
		if out, err := exec.CommandContext(t.Context(), "env", append(install, url)...).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("install.sh %s: want %q, got %v: %s", url, want, err, out)
		}
	}

	s.beginReleased("/usr/local")
	s.local("env", append(install, "file://"+checkout)...)
	s.local("test", "-s", s.dir+"/my state/fleet/artifact-sign")
	s.as("root", "systemctl restart planed")
	s.checkUpgraded()

	// checkUpgraded has removed the old unit file, so planed now starts from the unit that install.sh installed.
	s.as("root", "systemctl restart planed")
	s.checkShellsAndManual()
	s.end()
	s.as("root", "systemctl disable --now planed; /usr/local/lib/fleet/uninstall\n"+deletePlane)
	s.checkNoTrace()
}
