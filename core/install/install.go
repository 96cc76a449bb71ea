// Package install installs agentd on a machine over SSH and admits the machine to the
// plane. It has ten steps: connect, host-key, platform, admit, upload, verify,
// credential, service, first-check, match.
//
// An install can be interrupted anywhere and run again (R6). This always ends in a
// correct state, for these reasons:
//
//   - Every step looks for its own result, on the machine or on the plane. The installer does
//     not store its progress. It skips a finished step because the result of the step exists.
//   - The installation ID, the version directory, the credential and the service files are
//     complete before a rename or a hard link gives them their final names.
//   - The installation ID is created once, with a hard link, which cannot replace an existing file, so two
//     installers use the same ID. The plane has at most one machine record per installation ID, so they also
//     get the same machine.
//   - The installer creates the secret and sends its digest to the plane first. If the secret
//     is then lost before it reaches the machine, the credential has never worked, and the next
//     install replaces it. If the secret arrived and worked, the plane answers `living`, and
//     the credential step is skipped.
//   - A lock prevents two installers from working on one machine at the same time. The lock
//     belongs to a shell on the machine that ends with the SSH connection. When this shell has
//     ended, the lock is free.
//
// The secret is sent only on the standard input of SSH (R1).
//
// Local runs the steps of an update or an uninstall on the machine itself.
//
// The package knows nothing about command lines and terminals, or about how plugins are
// found and started. Env provides these.
package install

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/proxy"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/plugins/sdk"
)

// Plane is the part of the plane's API that an install needs.
type Plane interface {
	Admit(ctx context.Context, r wire.AdmitRequest) (wire.AdmitAnswer, error)
	Machine(ctx context.Context, id string) (wire.Machine, error)
	Delete(ctx context.Context, id string) (wire.DeleteAnswer, error)
}

// EnrollingPlane is the Plane used when the person who installs is not logged in. Its Admit method blocks
// until someone who is logged in approves the machine. Call Introduce first, to set the machine details that
// the approver will see.
type EnrollingPlane interface {
	Plane
	Introduce(r wire.EnrollReport)
}

// Env holds the package's dependencies.
type Env struct {
	Plane Plane
	// Whoami asks the plane who is logged in. Only Uninstall needs it.
	Whoami func(ctx context.Context) (wire.Whoami, error)
	// Links, PlaneURL and RootsPEM describe the plane that the person is logged in to.
	Links    *operator.Plane
	PlaneURL string
	RootsPEM string
	// PersonKey is the person's login key in authorized_keys format. It may be empty.
	PersonKey string

	ssh.Connector

	// Managers returns the names of the service-manager plugins for a platform. Launch starts such
	// a plugin, and can be called from several goroutines.
	Managers func(goos, goarch string) []string
	Launch   func(ctx context.Context, name string) (register.Manager, error)

	Artifact func(goos, goarch string) (*artifact.Artifact, error)
	Signers  artifact.Signers

	// Open connects to agentd on a machine.
	Open OpenAgent

	// AcceptLostWork lets Uninstall proceed even if the machine still has workspaces or running sessions.
	AcceptLostWork bool

	// Agree prints the given lines, the last of which is a yes/no question, and returns the person's answer.
	// If Agree is nil, Options.Replace takes effect without confirmation.
	Agree func(ctx context.Context, lines ...string) (bool, error)

	// Report is called after every step. Notice is called with a message when the install
	// starts to wait for something. Sent is called with the progress of an upload, in
	// bytes.
	Report func(wire.Step)
	Notice func(format string, args ...any)
	Sent   func(sent, size int64)
}

// Options are the options of one install.
type Options struct {
	Host    string
	SSH     sshconfig.Flags
	Name    string
	Labels  map[string]string
	Scope   string // user | system | "" to choose automatically
	Manager string // a plugin's name, or "auto"
	Confirm ssh.Confirmation
	// CallerRenames means that the caller will apply Name and Labels itself if the machine is already
	// admitted.
	CallerRenames bool
	// StatementSigners lists the public keys that the machine should trust as signers. The list replaces the
	// machine's current signers. If it is empty, newSigners chooses the default.
	StatementSigners []byte
	// Listen is an additional loopback address for agentd's API. "off" removes the address, and "" keeps the
	// current setting.
	Listen string
	// Proxy says how the machine reaches the plane.
	Proxy proxy.Choice
	// Replace allows moving a machine from another plane to this one.
	Replace bool
}

// run is one install, update, rollback or uninstall in progress.
type run struct {
	*Env
	orphan  bool // the service exists but the installation is gone, so the machine ID is unknown
	removes bool // the run is an uninstall
	reads   bool // the run is read-only, so it takes no lock

	o        Options
	doc      *wire.Install
	config   *sshconfig.Config
	conn     *ssh.Conn     // nil for Local
	link     operator.Link // the linked machine; empty in an install
	borrowed bool          // the caller owns conn and closes it
	unlock   func()        // releases the lock that lockInOwnShell took
	facts    *ssh.Facts
	remote   *ssh.Remote

	lockOwner  int    // Local only: the PID of the lock holder
	ownSession string // Local only: the ID of the session that runs this program, or ""

	dirs         place.Dirs
	scope        string
	record       *wire.ServiceRecord // the service record on the machine, or nil
	found        found
	manager      register.Manager
	detected     *sdk.Detection // the result of manager.Detect; nil until Detect has run
	installation secret.Text
	admitted     wire.AdmitAnswer
	secret       secret.Text
	leaves       string // the old plane's URL if --replace moves the machine; otherwise ""
	delivered    bool   // the machine has stored the new credential
	art          *artifact.Artifact
	version      string // the version that agentd should run; the old one if the update is deferred (R4)
	automatic    bool   // the update was not requested by a person (R4)
	agentDown    bool   // agentd does not answer
	planeAnswers bool   // the plane answers agentd's checks
	trial        bool   // the new version gets a trial run before it becomes current
	former       string // the version to roll back to, or ""
}

// stepTimeout is the time limit for one step. The "admit" step gets admitTimeout instead, because it may wait
// for a person to approve a code, which is valid for ten minutes.
const (
	stepTimeout  = 5 * time.Minute
	admitTimeout = 12 * time.Minute
)

// step runs do() as one step of the install, and records the result. do() returns whether the step was already
// done, and an optional detail to show to the person.
func (r *run) step(ctx context.Context, name string, do func(ctx context.Context) (skipped bool, detail string, err error)) error {
	limit := stepTimeout
	if name == "admit" {
		limit = admitTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	begin := time.Now()
	r.Notice("%s", name)
	skipped, detail, err := do(ctx)
	s := wire.Step{Name: name, Status: wire.StepOK, MS: time.Since(begin).Milliseconds(), Detail: detail}
	switch {
	case err != nil:
		s.Status, s.Detail = wire.StepFailed, err.Error()
	case skipped:
		s.Status = wire.StepSkipped
	}
	r.doc.Steps = append(r.doc.Steps, s)
	r.Report(s)
	return err
}

// Install installs agentd on a machine and links the machine. Even on error, it returns a document that lists
// the steps taken.
func (e *Env) Install(ctx context.Context, o Options) (*wire.Install, error) {
	own := *e
	r := &run{Env: &own, o: o, doc: &wire.Install{Schema: wire.SchemaInstall, Host: o.Host, Steps: []wire.Step{}}}
	own.JumpKey = func(m hostkey.SeenKey, by string, err error) {
		r.doc.Jumps = append(r.doc.Jumps, jumpDoc(m, by, err))
		if e.JumpKey != nil {
			e.JumpKey(m, by, err)
		}
	}
	defer r.close()
	for _, s := range []struct {
		name string
		do   func(context.Context) (bool, string, error)
	}{
		{"connect", r.connect}, {"host-key", r.hostKey}, {"platform", r.platform}, {"admit", r.admit},
		{"upload", r.upload}, {"verify", r.verify}, {"credential", r.credentialAndProxy}, {"service", r.service},
		{"first-check", r.firstCheck}, {"match", r.match},
	} {
		if err := r.step(ctx, s.name, s.do); err != nil {
			var f *fault.Error
			if !errors.As(err, &f) {
				err = fmt.Errorf("%s: %w", s.name, err)
			}
			// If this install replaced a working version, roll back to it. Do not roll back on fault.Refused,
			// which does not indicate that the new version is broken.
			if begun := s.name == "service" || s.name == "first-check"; r.former != "" && begun && fault.Of(err).Exit != fault.Refused {
				err = r.rollBack(ctx, err)
			}
			return r.doc, r.withdraw(ctx, r.withReturnHint(err))
		}
	}
	return r.doc, nil
}

func (r *run) close() {
	if r.manager != nil {
		r.closeManager(r.manager)
	}
	if r.unlock != nil {
		r.unlock()
	}
	if r.conn != nil && !r.borrowed {
		r.conn.Close()
	}
}

// admit creates or finds the machine record. The plane gets only the digests of the installation ID
// and of the credential.
func (r *run) admit(ctx context.Context) (bool, string, error) {
	if p, ok := r.Plane.(EnrollingPlane); ok {
		if r.found.credential { // the machine is already admitted, and looking up its record requires a login
			return false, "", fault.New(fault.NeedPerson, wire.CodeLoginRequired, "%s is already admitted, and you are not logged in", r.o.Host).
				WithHint("log in with fleet login %s, and then run this command again", r.PlaneURL)
		}
		p.Introduce(wire.EnrollReport{Host: r.facts.HostName, Account: r.facts.User, OS: r.facts.GOOS, Arch: r.facts.GOARCH,
			Version: r.art.Manifest.Version, Scope: r.scope, ServiceManager: r.managerName()})
	}
	was, err := r.readAdmission(ctx)
	if err == nil {
		err = r.mayLeave(ctx, was)
	}
	if err != nil {
		return false, "", err
	}
	fresh := secret.New("fm_")
	request := wire.AdmitRequest{
		InstallationDigest: r.installation.Digest().Hex(), CredentialDigest: fresh.Digest().Hex(),
		Name: r.o.Name, Labels: r.o.Labels, Scope: r.scope, ServiceManager: r.managerName(),
	}
	a, err := r.Plane.Admit(ctx, request)
	// A machine that moves back from another plane may still have an old record at this plane, but no longer has the
	// matching credential. Replace that record.
	if err == nil && r.o.Replace && a.Status == wire.AdmitLiving && was.machine != "" && was.machine != a.Machine && was.plane != r.PlaneURL {
		if _, err = r.Plane.Delete(ctx, a.Machine); err == nil {
			a, err = r.Plane.Admit(ctx, request)
		}
	}
	if err != nil {
		return false, "", err
	}
	r.admitted = a
	if was.proven && was.plane != r.PlaneURL {
		r.leaves = was.plane
	}
	if a.Status != wire.AdmitLiving {
		r.secret = fresh
		return false, a.Machine, nil
	}
	if !r.found.credential {
		return false, "", r.credentialLost()
	}
	if r.found.exposed {
		return false, "", fault.New(fault.Refused, "credential_exposed", "the agent refuses %s/credential, because its mode gives other accounts access", r.dirs.Data).
			WithHint("run this on the machine, and install again: %s", ssh.CommandLine([]string{"chmod", "-R", "go-rwx", r.dirs.Data}))
	}
	return true, a.Machine + " (already admitted)", r.refuseClone(ctx)
}

// credentialLost returns the error for an admitted machine that no longer has a working credential. The
// installer does not repair this automatically.
func (r *run) credentialLost() error {
	return fault.New(fault.Refused, "credential_lost",
		"%s is admitted as %s, but it no longer has a working credential", r.o.Host, r.admitted.Machine).
		WithHint("if the credential is lost, delete the machine and install again:\nfleet delete %s", r.admitted.Machine)
}

// credential sends the secret to agentd on the standard input of SSH (R1).
func (r *run) credential(ctx context.Context) (bool, string, error) {
	note, err := r.signers(ctx)
	if err != nil {
		return false, "", err
	}
	more, err := r.keepLogin(ctx)
	if err != nil {
		return false, "", err
	}
	note = strings.Trim(note+"; "+more, "; ")
	if r.secret.Empty() {
		return true, strings.TrimSuffix("the machine has a working credential; "+note, "; "), nil
	}
	doc, err := json.Marshal(wire.Credential{Schema: wire.SchemaCredential, Machine: r.admitted.Machine,
		Generation: r.admitted.Generation, Secret: r.secret.Reveal(),
		Plane: wire.CredentialPlane{URL: r.PlaneURL, RootsPEM: r.RootsPEM}, Gate: r.admitted.Gate})
	if err != nil {
		return false, "", err
	}
	_, err = r.conn.RunOK(ctx, ssh.Script{Args: []string{r.dirs.Data, r.version, fmt.Sprint(r.o.Replace)}, Stdin: bytes.NewReader(doc), StdinSize: int64(len(doc)),
		Body: `exec "$1/versions/$2/agentd" credential install --data "$1" --replace="$3"`})
	clear(doc)
	if err != nil {
		return false, "", fmt.Errorf("cannot write the credential: %w", err)
	}
	r.delivered = true
	return false, note, nil
}

func (r *run) managerName() string {
	if r.manager != nil {
		return r.manager.Description().Name
	}
	if r.record != nil {
		return r.record.Manager
	}
	return ""
}
