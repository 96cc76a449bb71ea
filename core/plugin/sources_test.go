package plugin

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	elfARM   = "\x7fELF\x01\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\x28\x00"
	elfAMD64 = "\x7fELF\x02\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\x3e\x00"
)

var vendorFiles = map[string]string{
	"acme/README":                              "read me",
	"acme/linux-amd64/fleet-acme":              "a subcommand",
	"acme/linux-amd64/fleet-probe-acme":        elfAMD64,
	"acme/linux-amd64/fleet-probe-acme.sha256": "a checksum",
	"acme/linux-arm/fleet-acme":                "a subcommand",
	"acme/linux-arm/fleet-probe-acme":          elfARM,
	"acme/plan9-386/fleet-probe-acme":          "an unsupported build",
	"acme/fleet-service-acme":                  "#!/bin/sh",
}

func tarOf(t testing.TB, files map[string]string, more ...*tar.Header) []byte {
	var out bytes.Buffer
	archive := tar.NewWriter(&out)
	for name, content := range files {
		archive.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))})
		io.WriteString(archive, content)
	}
	for _, header := range more {
		archive.WriteHeader(header)
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func gzipped(content []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	w.Write(content)
	w.Close()
	return out.Bytes()
}

func writeSource(t testing.TB, dir, name string, content []byte) string {
	path := filepath.Join(dir, name)
	os.MkdirAll(filepath.Dir(path), 0o700)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestDirectoryAndArchiveGiveTheirPlugins(t *testing.T) {
	dir := t.TempDir()
	for name, content := range vendorFiles {
		writeSource(t, dir, name, []byte(content))
	}

	for _, source := range []string{dir, writeSource(t, t.TempDir(), "acme.tar.gz", gzipped(tarOf(t, vendorFiles)))} {
		plugins, notes, err := ReadSources([]string{source})
		var got []string
		for _, b := range plugins {
			got = append(got, fmt.Sprint(b.Name(), " ", len(b.files)))
		}

		if want := []string{"probe-acme 2", "service-acme 1"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, %v; want %q", source, got, err, want)
		}
		if len(notes) != 2 || !strings.Contains(notes[0], "PATH") || !strings.Contains(notes[1], "plan9-386") {
			t.Errorf("%s: got the notes %q, want one for the subcommand and one for the unsupported build", source, notes)
		}
	}
}

func TestBadArchiveIsRefused(t *testing.T) {
	good := gzipped(tarOf(t, vendorFiles))
	wrongChecksum := bytes.Clone(good)
	wrongChecksum[len(good)-8]++

	for _, test := range []struct {
		name    string
		content []byte
		want    string
	}{
		{"not compressed", tarOf(t, vendorFiles), "invalid header"},
		{"truncated", good[:len(good)/2], "unexpected EOF"},
		{"a wrong checksum", wrongChecksum, "checksum"},
		{"only a subcommand", gzipped(tarOf(t, map[string]string{"fleet-acme": ""})), "no plugin"},
		{"a link", gzipped(tarOf(t, nil, &tar.Header{Name: "fleet-probe-acme", Typeflag: tar.TypeSymlink, Linkname: "other"})), "not a link"},
	} {
		t.Run(test.name, func(t *testing.T) {
			_, _, err := ReadSources([]string{writeSource(t, t.TempDir(), "acme.tar.gz", test.content)})
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want an error with %q", err, test.want)
			}
		})
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// tarOfZeros returns an archive with one file, without holding it in memory.
func tarOfZeros(name string, size int64) io.Reader {
	var header bytes.Buffer
	tar.NewWriter(&header).WriteHeader(&tar.Header{Name: name, Size: size})
	return io.MultiReader(&header, zeros{})
}

func TestArchiveLimits(t *testing.T) {
	withEntries := func(count int) io.Reader {
		return bytes.NewReader(tarOf(t, nil, slices.Repeat([]*tar.Header{{Name: "a/", Typeflag: tar.TypeDir}}, count)...))
	}

	for _, test := range []struct {
		name    string
		archive io.Reader
		want    string // in the error
	}{
		{"the most entries", withEntries(maxSourceEntries), ""},
		{"too many entries", withEntries(maxSourceEntries + 1), "too many files"},
		{"the most bytes", tarOfZeros("README", maxSourceBytes), ""},
		{"too many bytes", tarOfZeros("README", maxSourceBytes+1), "too large"},
		{"too large a plugin", tarOfZeros("fleet-probe-acme", maxPluginSize+1), "larger than"},
	} {
		t.Run(test.name, func(t *testing.T) {
			_, err := ReadTar(test.archive)
			if (err == nil) != (test.want == "") || !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}

func TestDirectoryHasLimitOfEntries(t *testing.T) {
	dir := t.TempDir()
	writeSource(t, dir, "fleet-probe-acme", nil)
	for i := range maxSourceEntries - 2 { // the directory counts too
		writeSource(t, dir, fmt.Sprint(i), nil)
	}
	if _, _, err := ReadSources([]string{dir}); err != nil {
		t.Errorf("at the limit: %v", err)
	}

	writeSource(t, dir, "more", nil)
	if _, _, err := ReadSources([]string{dir}); err == nil {
		t.Error("above the limit: got no error")
	}
}

func FuzzReadTar(f *testing.F) {
	f.Add(tarOf(f, vendorFiles))
	f.Add(tarOf(f, map[string]string{"../../fleet-probe-a": elfARM, "/fleet-probe-a": elfAMD64, "\x1b[2J/fleet-probe-a": ""}))
	f.Add(tarOf(f, nil, &tar.Header{Name: "fleet-probe-a/", Typeflag: tar.TypeDir}, &tar.Header{Name: "fleet-probe-b", Typeflag: tar.TypeFifo}))
	f.Fuzz(func(t *testing.T, archive []byte) {
		plugins, _ := ReadTar(bytes.NewReader(archive))
		for _, b := range plugins {
			if !isPluginName(b.FileName) || len(b.files) == 0 {
				t.Fatalf("got the plugin %q with %d builds", b.FileName, len(b.files))
			}

			var written bytes.Buffer
			b.WriteTar(&written)
			again, err := ReadTar(&written)
			sameProgram := func(a, b buildFile) bool { return bytes.Equal(a.program, b.program) }
			if err != nil || len(again) != 1 || !slices.EqualFunc(again[0].files, b.files, sameProgram) {
				t.Errorf("%s does not survive WriteTar: %v", b.FileName, err)
			}
		}
	})
}
