package backup

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/recoverykey"
	"fleet.example/fleet/core/system/tarfiles"
	"fleet.example/fleet/planed/ca"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newAuthority() *ca.Authority {
	rootKey := must(ca.NewKey())
	a := &ca.Authority{Root: must(ca.NewRoot(rootKey, time.Now())), IntermediateKey: must(ca.NewKey())}
	a.Intermediate = must(ca.NewIntermediate(a.Root, rootKey, a.IntermediateKey, time.Now()))
	return a
}

func newBackup(t testing.TB, a *ca.Authority, key recoverykey.Key, content string) *bytes.Reader {
	var file bytes.Buffer
	w := must(NewWriter(&file, key.AgeRecipient))
	err := errors.Join(w.Add("plane/ab", []byte(content)), w.SignAndClose(func(digest string) ([]byte, error) { return SignDigest(a, digest) }))
	if err != nil {
		t.Fatal(err)
	}
	return bytes.NewReader(file.Bytes())
}

func decrypt(key recoverykey.Key, file io.Reader) io.Reader {
	return must(age.Decrypt(file, must(age.ParseX25519Identity(key.Private.Reveal()))))
}

// plainBackup returns the tar archive in a backup. Older versions encrypt that archive without compressing it.
func plainBackup(t testing.TB, a *ca.Authority, key recoverykey.Key) []byte {
	return must(io.ReadAll(must(gzip.NewReader(decrypt(key, newBackup(t, a, key, "the content"))))))
}

func TestBackupIsCompressed(t *testing.T) {
	a := newAuthority()
	key := must(recoverykey.New(ca.Pin(a.Root)))
	content := strings.Repeat("an audit entry\n", 100_000)
	file := newBackup(t, a, key, content)
	if file.Size() > int64(len(content)/10) {
		t.Errorf("the backup has %d bytes", file.Size())
	}

	if got := must(must(DecryptAndVerify(file, file.Size(), key)).ReadFile("plane/ab", 2<<20)); string(got) != content {
		t.Error("the content has changed")
	}
	if _, err := DecryptAndVerify(file, file.Size()-1, key); fault.CodeOf(err) != "backup_altered" {
		t.Errorf("a backup that is cut short gives %v", err)
	}
}

func encrypt(key recoverykey.Key, plain []byte) []byte {
	var file bytes.Buffer
	//lint:ignore SA1019 released programs accept only X25519 keys
	w := must(age.Encrypt(&file, must(age.ParseX25519Recipient(key.AgeRecipient))))
	must(w.Write(plain))
	w.Close()
	return file.Bytes()
}

// entry returns one empty file of a tar archive.
func entry(h tar.Header) []byte {
	var b bytes.Buffer
	must(0, tar.NewWriter(&b).WriteHeader(&h))
	return b.Bytes()
}

func TestOpenAcceptsOnlyWhatThePlaneHasSigned(t *testing.T) {
	ours, other := newAuthority(), newAuthority()
	key := must(recoverykey.New(ca.Pin(ours.Root)))
	plain := plainBackup(t, ours, key)
	good := encrypt(key, plain)
	added := entry(tar.Header{Name: "host/etc/cron.d/x"})
	ourRoot := base64.StdEncoding.AppendEncode(nil, ours.Root.Raw)
	var borrowed bytes.Buffer // another plane's signature, with our root
	w := tar.NewWriter(&borrowed)
	must(0, tarfiles.Walk(bytes.NewReader(plainBackup(t, other, key)), func(name string, _ int64, content io.Reader) error {
		text := bytes.ReplaceAll(must(io.ReadAll(content)), base64.StdEncoding.AppendEncode(nil, other.Root.Raw), ourRoot)
		return tarfiles.Add(w, name, int64(len(text)), bytes.NewReader(text))
	}))

	w.Close()
	for name, c := range map[string]struct {
		file []byte
		code string
	}{
		"whole":         {good, ""},
		"empty":         {nil, "backup_unusable"},
		"cut short":     {good[:len(good)-1], "backup_altered"},
		"other key":     {encrypt(must(recoverykey.New("")), plain), "other_recovery_key"},
		"other plane":   {encrypt(key, plainBackup(t, other, key)), "other_root"},
		"borrowed root": {encrypt(key, borrowed.Bytes()), "backup_altered"},
		"other content": {encrypt(key, bytes.Replace(plain, []byte("the content"), []byte("bad content"), 1)), "backup_altered"},
		"other name":    {encrypt(key, bytes.Replace(plain, []byte("plane/ab"), []byte("plane/ba"), 1)), "backup_altered"},
		"file before":   {encrypt(key, slices.Concat(added, plain)), "backup_altered"},
		"file after":    {encrypt(key, slices.Concat(plain[:len(plain)-1024], added)), "backup_altered"},
		"unsigned":      {encrypt(key, added), "backup_altered"},
	} {
		if _, err := DecryptAndVerify(bytes.NewReader(c.file), int64(len(c.file)), key); fault.CodeOf(err) != c.code {
			t.Errorf("%s: got %v, want the code %q", name, err, c.code)
		}
	}
}

func TestPartCannotLeaveItsDirectory(t *testing.T) {
	for _, h := range []tar.Header{
		{Name: "../host/etc/x"}, {Name: "/etc/x"}, {Name: "a/../../x"}, {Name: "."},
		{Name: "x", Typeflag: tar.TypeSymlink, Linkname: "/etc"}, {Name: "x", Typeflag: tar.TypeLink, Linkname: "y"}, {Name: "x", Typeflag: tar.TypeFifo},
	} {
		w := must(NewWriter(io.Discard, must(recoverykey.New("")).AgeRecipient))
		if w.AddTarUnderDir("plane", bytes.NewReader(entry(h))) == nil {
			t.Errorf("took %+v", h)
		}
	}
}

func FuzzOpen(f *testing.F) {
	a := newAuthority()
	key := must(recoverykey.New(ca.Pin(a.Root)))
	f.Add(plainBackup(f, a, key))
	f.Add(must(io.ReadAll(decrypt(key, newBackup(f, a, key, "the content")))))
	f.Fuzz(func(t *testing.T, plain []byte) {
		file := encrypt(key, plain)
		if archive, err := DecryptAndVerify(bytes.NewReader(file), int64(len(file)), key); err == nil && string(must(archive.ReadFile("plane/ab", 100))) != "the content" {
			t.Error("opened other content")
		}
	})
}

func TestDirLimitsItsUseOfTheDisk(t *testing.T) {
	free := int64(1 << 40)
	d := Dir{Path: t.TempDir(), FreeBytes: func(string) (int64, error) { return free, nil }}
	add := func(day int) (string, error) {
		return d.WriteAndPrune(time.Date(2026, 1, day, 3, 15, 0, 0, time.UTC), func(w io.Writer) error {
			_, err := fmt.Fprint(w, day)
			return err
		})
	}

	expect := func(count int, latest string) {
		t.Helper()
		got := string(must(os.ReadFile(filepath.Join(d.Path, LatestLink))))
		if files := must(os.ReadDir(d.Path)); len(files) != count+2 || got != latest {
			t.Fatalf("the latest is %s among %v, want %s among %d backups", got, files, latest, count)
		}
	}

	must(0, os.WriteFile(filepath.Join(d.Path, "mine.backup"), nil, 0o600))
	for day := 10; day <= 20; day++ {
		must(add(day))
	}

	expect(MaxBackups, "20")
	if !must(os.Lstat(filepath.Join(d.Path, LatestLink))).Mode().IsRegular() {
		t.Error("rsync -a would copy only a link")
	}

	must(add(1)) // the clock was set back
	expect(MaxBackups, "1")
	for _, c := range []struct {
		free  int64
		count int
	}{{minFreeBytes, MaxBackups}, {0, 1}} {
		free = c.free
		if _, err := add(21); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("add(21): got %v, want syscall.ENOSPC", err)
		}
		expect(c.count, "1")
	}
}

func TestBurstOfBackupsKeepsEarlierNights(t *testing.T) { // R61
	d := Dir{Path: t.TempDir(), FreeBytes: func(string) (int64, error) { return 1 << 40, nil }}
	add := func(day, minute int) string {
		return must(d.WriteAndPrune(time.Date(2026, 1, day, 3, minute, 0, 0, time.UTC), func(io.Writer) error { return nil }))
	}

	var nights []string
	for day := range MaxBackups {
		nights = append(nights, add(day+1, 0))
	}
	for minute := range 3 * MaxBackups {
		add(MaxBackups, minute+1)
	}

	for _, night := range nights {
		must(os.Stat(night))
	}
	if got := must(filepath.Glob(d.Path + "/server-*")); len(got) != 2*MaxBackups {
		t.Errorf("got %d backups, want %d", len(got), 2*MaxBackups)
	}
	add(2*MaxBackups, 0)
	if _, err := os.Stat(nights[0]); err == nil {
		t.Error("the oldest night is still there")
	}
}
