package artifact

import (
	"archive/tar"
	"bufio"
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/textfile"
)

// Bundle is one file with everything that a machine needs to join a plane: the script join.sh,
// followed by a tar archive. Only a bundle for an image, or with an admission, contains secrets.
//
// Only the artifact in a bundle is signed. A person who runs the script must therefore verify the file's
// SHA-256 first. OpenBundle runs nothing and ignores the keys in the file, so a tampered bundle cannot make an
// installed agent accept an untrusted artifact (R3).
type Bundle struct {
	Artifact *Artifact
	// OtherArchArtifacts has the artifacts for further processors, with the same operating system. The script chooses one.
	// OpenBundle ignores them.
	OtherArchArtifacts       []*Artifact
	PlaneURL                 string
	PlaneRootPin             string        // sha256:HEX of the plane's root key; "" if the plane has a public certificate
	ArtifactSigners          Signers       // the keys whose artifacts the machine accepts
	OrderAndStatementSigners []wire.Signer // the keys whose orders and statements the machine accepts
	// TeamList is the list that the signers come from, or nil.
	TeamList *signerfile.TeamList
	// ImageKey and GateTokenFile are the files with the key of a disk image and with its join token or the gate token. They
	// can be empty.
	ImageKey, GateTokenFile []byte
	// AdmissionFile is the admission file of the one machine that the bundle is for, or nil.
	AdmissionFile []byte
}

//go:embed join.sh
var joinScript string

//go:embed firstboot.sh
var firstBootScript []byte

const (
	scriptEnd     = "# fleet.bundle/v1\n" // the last line of join.sh
	maxScript     = 64 << 10              // bytes
	bundleArchive = "agent.tar.gz"
)

// bundleFile is a member of a bundle's tar archive.
type bundleFile struct {
	name    string
	content []byte
}

// Platforms returns the platforms that the bundle has an agent for, such as linux/amd64.
func (b Bundle) Platforms() []string {
	var names []string
	for _, a := range append([]*Artifact{b.Artifact}, b.OtherArchArtifacts...) {
		names = append(names, a.Manifest.OS+"/"+a.Manifest.Arch)
	}
	return names
}

// Encode returns the content of the file. The same input always gives the same bytes.
func (b Bundle) Encode() ([]byte, error) {
	files, err := artifactFiles("", b.Artifact)
	if err != nil {
		return nil, err
	}

	var shared []string
	for _, f := range b.sharedFiles() {
		files = append(files, f)
		shared = append(shared, f.name)
	}

	for _, other := range b.OtherArchArtifacts {
		more, err := artifactFiles(other.Manifest.Arch+".", other)
		if err != nil {
			return nil, err
		}
		files = append(files, more...)
	}

	payload, err := packBundle(files)
	if err != nil {
		return nil, err
	}

	script := strings.NewReplacer(
		"@VERSION@", shellQuote(b.Artifact.Manifest.Version), "@PLATFORMS@", shellQuote(strings.Join(b.Platforms(), " ")),
		"@PLANE@", shellQuote(b.PlaneURL), "@PIN@", shellQuote(b.PlaneRootPin), "@SHARED@", shellQuote(strings.Join(shared, " ")),
		"@LINES@", strconv.Itoa(strings.Count(joinScript, "\n")), "@SIZE@", strconv.Itoa(len(payload)),
	).Replace(joinScript)

	return append([]byte(script), payload...), nil
}

// artifactFiles returns an artifact's files in the order that readBundle needs.
func artifactFiles(prefix string, a *Artifact) ([]bundleFile, error) {
	archive, err := a.ReadArchive()
	return []bundleFile{{prefix + ManifestFile, a.ManifestBytes}, {prefix + SignatureFile, a.Signature}, {prefix + bundleArchive, archive}}, err
}

// sharedFiles returns the files that every platform needs.
func (b Bundle) sharedFiles() []bundleFile {
	signers := signerfile.Format(b.OrderAndStatementSigners)
	if b.TeamList != nil {
		signers = b.TeamList.Format()
	}

	files := []bundleFile{
		{"artifact-signers", b.ArtifactSigners.Format()}, {"signers", signers},
		{"firstboot.sh", firstBootScript}, {"image-key", b.ImageKey}, {"gate-token", b.GateTokenFile},
	}

	if b.AdmissionFile != nil {
		files = append(files, bundleFile{"admission", b.AdmissionFile})
	}

	return files
}

func packBundle(files []bundleFile) ([]byte, error) {
	var payload bytes.Buffer
	w := tar.NewWriter(&payload)
	for _, f := range files {
		if err := w.WriteHeader(&tar.Header{Name: f.name, Size: int64(len(f.content)), Mode: 0o600, ModTime: epoch, Format: tar.FormatUSTAR}); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.content); err != nil {
			return nil, err
		}
	}

	err := w.Close()
	return payload.Bytes(), err
}

// shellQuote quotes a value for sh. It replaces line breaks with spaces, because the script locates the
// archive by counting lines.
func shellQuote(s string) string {
	return "'" + strings.NewReplacer("'", `'\''`, "\n", " ").Replace(s) + "'"
}

// OpenBundle reads the artifact in a bundle, and verifies its signature and the hash of its archive.
func OpenBundle(path string, signers Signers) (*Artifact, error) {
	f, err := textfile.OpenInterruptible(path)
	if err != nil {
		return nil, fmt.Errorf("cannot open the bundle: %w", err)
	}
	defer f.Close()
	return readBundle(path, f, signers)
}

func readBundle(path string, r io.Reader, signers Signers) (*Artifact, error) {
	in := bufio.NewReaderSize(r, maxScript)
	head, err := in.Peek(maxScript)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("cannot read the bundle: %w", err)
	}

	at := bytes.Index(head, []byte("\n"+scriptEnd))
	if at < 0 {
		return nil, fault.New(fault.Refused, "artifact_refused", "%s is not a bundle", path).
			WithHint("create a bundle with fleet artifact bundle, and copy the file without changing it")
	}

	in.Discard(at + 1 + len(scriptEnd))
	files := tar.NewReader(in)
	next := func(name string, limit int64) ([]byte, error) {
		if h, err := files.Next(); err == nil && h.Name == name && h.Size <= limit {
			b := make([]byte, h.Size)
			if _, err := io.ReadFull(files, b); err == nil {
				return b, nil
			}
		}
		return nil, refusedError(path, "the bundle is incomplete or damaged: cannot read %s from it", name).WithHint("copy the file again, and compare its SHA-256")
	}

	manifest, err := next(ManifestFile, maxManifest)
	if err != nil {
		return nil, err
	}

	signature, err := next(SignatureFile, maxSignature)
	if err != nil {
		return nil, err
	}

	a, err := ForMachine.verifyManifest(path, manifest, signature, signers)
	if err != nil {
		return nil, err
	}

	if a.archiveBytes, err = next(bundleArchive, a.Manifest.Archive.Size); err != nil {
		return nil, err
	}
	if err := a.checkArchive(path, bytes.NewReader(a.archiveBytes)); err != nil {
		return nil, err
	}

	return a, a.loadVendorPlugins()
}
