//go:build integration

package year

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// image is what a device takes from the file of fleet image build.
type image struct {
	key   join.ImageKey
	team  signerfile.TeamList
	plane credential.PlaneConfig
}

func readImage(file, rootsPEM string) (i image, err error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return i, err
	}

	start := bytes.Index(content, []byte(artifact.ManifestFile+"\x00"))
	archive := tar.NewReader(bytes.NewReader(content[start:]))
	files := map[string][]byte{}
	for header, err := archive.Next(); err == nil; header, err = archive.Next() {
		files[header.Name], _ = io.ReadAll(archive) // a short file does not parse
	}

	if i.key, err = join.ParseImageKey(files["image-key"]); err != nil {
		return i, err
	}

	i.plane = credential.PlaneConfig{URL: planeURL, RootsPEM: rootsPEM}
	i.team, err = signerfile.ParseTeamList(files["signers"])
	i.team.ReplaceOtherChain = true
	return i, err
}

// program is what the script of a release has put on a device.
type program struct {
	version, secret string
	crashed         bool
	published       time.Time
}

// device is a disk that was flashed once. All its fields but `stop` outlast a boot.
type device struct {
	serial    string
	data      string // the agent's directory
	image     image
	admission *join.Admission // nil if the device asks for approval
	stop      func()          // nil while the device is off

	mu       sync.Mutex
	code     string             // on the console, while the device waits for approval
	programs map[string]program // by release
	sessions map[string]*session
	glitch   bool  // the next script of a person fails
	problem  error // the simulation cannot go on
}

func (d *device) locked(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

func (d *device) isOn() bool { return d.stop != nil }

// id returns "" until the device has joined.
func (d *device) id() string { return credential.Open(credential.Dir(d.data)).MachineID() }

func (d *device) program(release string) (p program) {
	d.locked(func() { p = d.programs[release] })
	return p
}

func (d *device) console() (code string) {
	d.locked(func() { code = d.code })
	return code
}

func (d *device) noteProblem(err error) {
	d.locked(func() { d.problem = errors.Join(d.problem, err) })
}

func (d *device) switchOn(n *network) {
	if d.isOn() {
		return
	}

	link := &uplink{network: n}
	ctx, cancel := context.WithCancel(dialer.With(context.Background(), link.dial))
	var running sync.WaitGroup

	running.Go(func() {
		for d.id() == "" && d.join(ctx) != nil {
			if !sleep(ctx, 30*time.Second) {
				return
			}
		}
		d.noteProblem(runAgent(ctx, d))
	})

	d.stop = func() {
		cancel()
		link.cut()
		running.Wait()
	}
}

func (d *device) switchOff() {
	if d.isOn() {
		d.stop()
		d.stop = nil
	}
}

// sleep returns false if the context has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// join is one try of the first-boot service.
func (d *device) join(ctx context.Context) error {
	installation, err := enroll.EnsureInstallationID(d.data)
	if err != nil {
		return err
	}

	recipient, err := agent.EnsureEncryptionKey(d.data)
	if err != nil {
		return err
	}

	keys, err := agent.EnsurePublicKeys(d.data, orderformat.AudienceKey{Audience: agent.OrderAudience(d.data), EncryptionKey: recipient})
	if err != nil {
		return err
	}

	client, err := plane.New(d.image.plane, nil, proxy.Setting{})
	if err != nil {
		return err
	}
	defer client.Close()

	var granted *wire.Credential
	if d.admission != nil {
		granted, err = d.useAdmission(ctx, client, enroll.Request{InstallationID: installation, AudienceKey: keys.AudienceKey, SigningKey: keys.SigningKey})
	} else {
		granted, err = d.askForApproval(ctx, client, join.ApprovalRequest{InstallationDigest: installation.Digest(), PublicKeys: keys, SerialNumber: d.serial})
	}
	if err != nil {
		return err
	}

	if err := signers.AcceptTeamList(ctx, d.data, d.image.team, signers.LocalChangeNumber, d.takeFirstSigners); err != nil {
		return err
	}

	_, err = credential.Open(credential.Dir(d.data)).Install(granted, false)
	return err
}

func (d *device) takeFirstSigners(list signers.TeamListChange) error {
	if d.admission != nil {
		admitter, _, err := signerfile.ParseStrict([]byte(d.admission.AdmitterSSHKey))
		if err != nil {
			return err
		}
		if _, listed := signerfile.Find(list.Signers, admitter[0].Fingerprint); !listed {
			list.Signers = append(admitter, list.Signers...)
		}
	}
	_, err := signers.ReplaceAll(d.data, list.Signers)
	return err
}

func (d *device) useAdmission(ctx context.Context, client *plane.Client, request enroll.Request) (*wire.Credential, error) {
	if !d.admission.OneTimeKeys.Empty() { // only a team's admission has these keys
		if _, err := agent.AdoptOneTimeKey(d.data, d.admission, request.AudienceKey); err != nil {
			return nil, err
		}
	}
	request.Noticef = func(string, ...any) {}
	return enroll.JoinWithAdmission(ctx, client, d.admission, request)
}

func (d *device) askForApproval(ctx context.Context, client *plane.Client, request join.ApprovalRequest) (*wire.Credential, error) {
	asker, err := planeclient.New(planeclient.Options{URL: planeURL, RootsPEM: d.image.plane.RootsPEM, IsJoiningMachine: true})
	if err != nil {
		return nil, err
	}
	defer asker.Close()

	disk := enroll.ImageEnrollment{FirstBootDir: filepath.Dir(d.data), DataDir: d.data, ImageKey: d.image.key, Plane: asker, Rotator: client}
	asking, err := disk.EnsureRequestSecret()
	if err != nil {
		return nil, err
	}

	request.CredentialDigest = asking.Digest()
	d.locked(func() { d.code = request.FingerprintCode().RevealGrouped() })
	approved, err := disk.Join(ctx, asking, request)
	return approved.CredentialDocument(planeURL, d.image.plane.RootsPEM, nil), err
}
