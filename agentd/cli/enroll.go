package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/agentd/account"
	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/client/proxy/proxyflag"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
)

type enrollOptions struct {
	planeURL            string
	caPin               string
	artifactSignersFile string
	signersFile         string
	initialSignersFile  string
	gateTokenFile       string
	admissionFile       string
	firstBootDir        string
	serviceManager      string
	relaysOnOrOff       string
	replaceOtherPlane   bool
	noQR                bool
	artifactSignersSet  bool
	proxy               proxyflag.Options
}

func enrollCommand(version string) *command.Command {
	var opts enrollOptions
	return &command.Command{Name: "enroll", Summary: "show a code, wait for a user to approve it, and install the agent",
		Help: `Use this on a machine that fleet cannot reach over SSH. The script written by fleet artifact
bundle runs this command. You can also run it from an unpacked artifact.

The command verifies the artifact, shows a code and a URL, and waits for up to ten
minutes. A logged-in user approves the code at the URL or with fleet approve. The
agent then receives its credential, is registered as a service and checks in. A user who
passes the long code to fleet approve becomes a signer and can send orders immediately.

With --admission, no code or approval is needed. The file contains the plane's URL,
its root certificate and a join token, so --plane and --ca-pin are not used.

The scope is system for root, and user for any other account. If the command is interrupted,
run it again to finish. An admitted machine does not need a second approval. If an
older agent is installed, the command updates it, as agentd update does.`,
		Flags: command.JSONFlags(true).With(opts.proxy.Flags()...).With(
			command.String(&opts.planeURL, "plane", "", "the plane's `URL`"),
			command.String(&opts.caPin, "ca-pin", "", "`sha256:HEX` of the plane's root key, as printed by planed init"),
			command.String(&opts.artifactSignersFile, "artifact-signers", "",
				"`FILE` with the public keys that verify artifacts").TrackSet(&opts.artifactSignersSet),
			command.String(&opts.signersFile, "signers", "", "`FILE` with the public keys that verify orders and changes to the plane's URL or trust roots"),
			command.String(&opts.initialSignersFile, "initial-signers", "",
				"like --signers, but `FILE` is used only if the machine is not admitted yet and --signers is not given"),
			command.String(&opts.gateTokenFile, "gate-token-file", "", "private `FILE` with the gate token, if the plane requires one"),
			command.String(&opts.admissionFile, "admission", "", "private `FILE` from fleet admit; the machine joins without a code"),
			command.String(&opts.firstBootDir, "image", "", "`DIR` of the first-boot service; the machine requests approval with its serial number"),
			command.String(&opts.serviceManager, "service-manager", "auto", "`NAME` of the service manager plugin"),
			command.String(&opts.relaysOnOrOff, "meetings", "", "turn relayed connections `on|off` (default: unchanged, initially on)"),
			command.Bool(&opts.replaceOtherPlane, "replace", "enroll this machine even if it is admitted at another plane"),
			command.Bool(&opts.noQR, "no-qr", "do not show a QR code of the URL"),
		),
		Run: func(ctx context.Context, c *command.Call) error { return runEnroll(ctx, c, opts, version) }}
}

// schemaEnroll is the schema of the document that the command prints when it is done. With --jsonl, the command
// also prints such a document when it starts waiting for approval.
const schemaEnroll = "fleet.enroll/v1"

// enrollDoc is the document fleet.enroll/v1.
type enrollDoc struct {
	Schema string `json:"schema"`
	Status string `json:"status"` // waiting | enrolled
	// Code is the code that a user must approve; free-form, and set only while waiting.
	Code string `json:"code,omitempty"`
	// LongCode is the code for fleet approve; free-form, and set only while waiting.
	LongCode         string     `json:"long_code,omitempty"`
	ApprovalURL      string     `json:"url,omitempty"`             // the web page on which a user can approve the code
	ExpiresAt        *wire.Time `json:"expires_at,omitempty"`      // when the code expires; set only while waiting
	MachineID        string     `json:"machine,omitempty"`         // the machine's ID
	Name             string     `json:"name,omitempty"`            // the machine's name
	Owner            string     `json:"owner,omitempty"`           // the user who owns the machine
	ServiceManager   string     `json:"service_manager,omitempty"` // the name of the service manager that runs the agent
	CheckedIn        bool       `json:"checked"`                   // true once the agent has checked in
	Changed          bool       `json:"changed"`                   // false if the machine was already set up this way
	UpdatedToVersion string     `json:"updated_to,omitempty"`      // the new version, if an installed agent was updated
}

// enrollment holds the state of one `agentd enroll` run.
type enrollment struct {
	*command.Call
	opts             enrollOptions
	globals          globalOptions
	version          string
	planeURL         string
	serviceScope     string
	dirs             agentpath.Dirs
	account          account.Account
	artifactSigners  artifact.Signers
	teamMemberList   *signerfile.TeamList // nil unless the new signers are a team's
	proxy            proxyPlan
	lock             *enrollLock
	deletedMachineID string // this machine's old ID; set only if the plane no longer knows that ID
	resultDoc        enrollDoc

	admission              *join.Admission // nil without --admission
	logoutBlocker          *wire.Blocker   // set if lingering is still disabled
	admitterHasAudienceKey bool            // the admitting person needs no fleet host audience
}

func runEnroll(ctx context.Context, c *command.Call, opts enrollOptions, version string) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()

	e := &enrollment{Call: c, opts: opts, globals: globalsOf(c), version: version, account: account.Current(ctx), resultDoc: enrollDoc{Schema: schemaEnroll}}
	if err := e.readAdmission(); err != nil {
		return err
	}
	if opts.relaysOnOrOff != "" && opts.relaysOnOrOff != "on" && opts.relaysOnOrOff != "off" {
		return fault.Usagef("--meetings must be on or off")
	}
	if e.opts.planeURL == "" {
		return fault.Usagef("--plane URL is required")
	}

	var err error
	if e.planeURL, err = wire.NormalizePlaneURL(e.opts.planeURL); err != nil {
		return fault.Usagef("--plane: %s", err)
	}

	choice, err := opts.proxy.ParseChoice(c, false)
	if err != nil {
		return err
	}

	if err := e.resolveAndCreateDirs(); err != nil {
		return err
	}

	bundle, err := e.verifyOwnBundle()
	if err != nil {
		return err
	}

	machine, err := admittedMachineID(credential.Open(credential.Dir(e.dirs.Data)), e.planeURL, opts.replaceOtherPlane)
	if err != nil {
		return err
	}

	e.proxy = planProxy(ctx, c, e.dirs, choice)
	roots := planeclient.SystemRoots
	if e.admission != nil {
		roots = e.admission.Plane.RootsPEM
	}

	if pin := e.opts.caPin; pin != "" {
		if roots, err = planeclient.FetchPinnedRootVia(ctx, e.planeURL, pin, *e.proxy.effectiveSetting()); err != nil {
			return e.proxy.withProxyHint(err)
		}
	}

	if machine != "" {
		gone, err := e.isUnknownToPlane(ctx, machine, roots)
		if err != nil {
			return err
		}
		if gone {
			e.deletedMachineID = machine
			machine = ""
		}
	}

	if err := e.checkAdmissionMatchesID(machine); err != nil {
		return err
	}

	signers, err := e.readSignersFromFlags(machine != "")
	if err != nil {
		return err
	}

	if e.lock, err = lockForEnroll(ctx, e.dirs.Data); err != nil {
		return err
	}
	defer e.lock.release()

	before := e.snapshotInstall(ctx)

	// If the machine is already enrolled, update its agent before changing anything else, so that a failed
	// update leaves the version and the keys as they were.
	if machine != "" {
		if err := e.proxy.applyDuringInstall(ctx, e.Notef); err != nil { // set the proxy first: the new version must reach the plane
			return err
		}
		if err := e.updateIfOlder(ctx, bundle); err != nil {
			return err
		}
	} else {
		e.warnOfLowSpace()
	}

	// Finish every local step that can fail, and only then ask a person for approval.
	if err := e.installBundle(bundle, machine != ""); err != nil {
		return err
	}
	if err := e.checkServiceManager(ctx, bundle); err != nil {
		return err
	}
	if err := e.saveRelaySetting(); err != nil {
		return err
	}

	if err := e.ensureAdmitted(ctx, roots, signers); err != nil {
		return err
	}

	e.saveLoginEnvIfMissing(ctx)
	if err := e.startBestVersion(ctx, bundle, before.runningArtifact); err != nil {
		return err
	}

	stops := e.ensureLingering(ctx)
	e.resultDoc.Changed = machine == "" || e.snapshotInstall(ctx) != before
	return cmp.Or(e.printResult(machine != ""), logoutError(stops))
}

// saveRelaySetting stores --meetings.
func (e *enrollment) saveRelaySetting() error {
	file := filepath.Join(e.dirs.Data, agentpath.NoRelaysFile)
	switch e.opts.relaysOnOrOff {
	case "off":
		return durable.WriteFile(file, []byte("off\n"), 0o600)
	case "on":
		return durable.Remove(file)
	}
	return nil
}

// artifactSignersPath returns the path of the key file that verifies artifacts. It defaults to the file that an
// earlier install stored.
func (e *enrollment) artifactSignersPath() string {
	return cmp.Or(e.opts.artifactSignersFile, filepath.Join(e.dirs.Data, enroll.ArtifactSignersFile))
}

// verifyOwnBundle verifies the artifact that this program is part of.
func (e *enrollment) verifyOwnBundle() (*enroll.Bundle, error) {
	file := e.artifactSignersPath()
	b, err := artifact.ReadFileLimited(file, maxKeyFile)
	if errors.Is(err, fs.ErrNotExist) && !e.opts.artifactSignersSet {
		return nil, fault.Usagef("--artifact-signers FILE is required").
			WithHint("copy the public key that verifies this artifact to the machine, such as artifact-sign.pub")
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the artifact signers: %w", err)
	}

	if e.artifactSigners, err = artifact.ParseSigners(b); err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", file, err)
	}
	if len(e.artifactSigners) == 0 {
		return nil, fault.New(fault.Refused, "artifact_refused", "%s contains no public key", file) // R24
	}

	dir, err := programDir()
	if err != nil {
		return nil, err
	}

	return enroll.OpenBundle(dir, e.artifactSigners)
}

// admissionResult is the result of an approval or of an admission file.
type admissionResult struct {
	credential         *wire.Credential
	machineName, owner string // the owner is not known with an admission file
	admitterKey        string // the public key of the person who admitted the machine and has its order audience and key, or ""
}

// orderAudienceKey returns the machine's audience and key. It creates the key for orders if there is none.
func (e *enrollment) orderAudienceKey() (orderformat.AudienceKey, error) {
	recipient, err := agent.EnsureEncryptionKey(e.dirs.Data)
	if err != nil {
		return orderformat.AudienceKey{}, fmt.Errorf("cannot read this machine's encryption key: %w", err)
	}
	return orderformat.AudienceKey{Audience: agent.OrderAudience(e.dirs.Data), EncryptionKey: recipient}, nil
}

// ensureAdmitted keeps the installed credential, or gets a new one with a person's approval. It then writes the
// signers. If the approval fails, the stored signers are left unchanged.
func (e *enrollment) ensureAdmitted(ctx context.Context, roots string, signers []wire.Signer) error {
	creds := credential.Open(credential.Dir(e.dirs.Data))
	machine, err := admittedMachineID(creds, e.planeURL, e.opts.replaceOtherPlane)
	if err != nil {
		return err
	}

	if machine != "" && machine != e.deletedMachineID {
		e.resultDoc.MachineID = machine
		e.Notef("this machine is already admitted as %s", machine)
		return e.writeSigners(ctx, signers)
	}

	installation, err := enroll.EnsureInstallationID(e.dirs.Data)
	if err != nil {
		return err
	}

	request := enroll.Request{InstallationID: installation, Noticef: e.Notef, NetworkHint: e.proxy.unreachableHint()}
	var got admissionResult
	if e.admission != nil {
		got, err = e.joinWithAdmission(ctx, request)
	} else {
		got, err = e.awaitApproval(ctx, roots, request)
	}
	if err != nil {
		return err
	}

	if signers, err = e.addAdmitterKey(signers, got.admitterKey); err != nil {
		return err
	}
	if err := e.writeSigners(ctx, signers); err != nil {
		return err
	}
	if err := e.installCredentialAndGate(ctx, creds, got.credential, e.opts.replaceOtherPlane || machine != ""); err != nil {
		return err
	}

	agent.MarkJoined(e.dirs.Data)

	// When a deleted machine is enrolled again, its agent may still be running. Tell the agent to use the new
	// credential at once.
	newMintClient(e.dirs.Runtime).call(ctx, "POST", wire.PathReload, nil, nil)
	e.resultDoc.MachineID = got.credential.MachineID
	e.resultDoc.Name = got.machineName
	e.resultDoc.Owner = got.owner
	e.admitterHasAudienceKey = got.admitterKey != ""
	return e.proxy.applyDuringInstall(ctx, e.Notef)
}

// readGateToken reads the gate token, if a file is given.
func (e *enrollment) readGateToken() (*wire.CredentialGate, error) {
	file := e.opts.gateTokenFile
	if file == "" {
		return nil, nil
	}

	b, err := durable.ReadUserSecretFile(file, 4<<10)
	if err != nil {
		return nil, fmt.Errorf("cannot read the gate token: %w", err)
	}

	g, err := wire.ParseGateFile(string(textfile.Decode(b)))
	if err != nil {
		return nil, fault.Usagef("cannot use the gate token in %s: %s", file, err)
	}

	return &g, nil
}
