package textfile

import (
	"bufio"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"fleet.example/fleet/contrib/test/saved"
)

func TestDecode(t *testing.T) {
	for in, want := range map[string]string{
		"":                                 "",
		"\xff\xfe":                         "",
		"\ufeffa\n\ufeffb\ufeff":           "a\nb\ufeff",
		"a\ntr -d '\r'\r\n":                "a\ntr -d '\r'\n",
		"a\r\rb\nc\r\n":                    "a\n\nb\nc\n",
		"\xff\xfea\x00\n\x00\xff\xfeb\x00": "a\nb",
		"\xff\xfe\xfd\xff":                 "\ufffd",
		"\ufeffcaf\xe9":                    "caf\xe9",
		"caf\xe9\n":                        "caf\xe9\n",
	} {
		if got := string(Decode([]byte(in))); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
}

func TestDamagedOrUnmarkedUTF16IsRefused(t *testing.T) {
	for _, in := range []string{"\xff\xfea\x00b", "\xff\xfe\x00\xd8", "\xff\xfe\x00\xd8a\x00", "\xfe\xff\xdc\x00\x00a",
		"a\x00b\x00", "\x00a\x00b"} {
		if _, err := io.ReadAll(NewReader(strings.NewReader(in))); !errors.Is(err, ErrEncoding) {
			t.Errorf("%q: io.ReadAll: got %v, want ErrEncoding", in, err)
		}
		if CheckEncoding(string(Decode([]byte(in)))) == nil {
			t.Errorf("CheckEncoding accepts %q", in)
		}
	}
}

func TestReadErrorIsNotLost(t *testing.T) {
	if _, err := io.ReadAll(NewReader(iotest.TimeoutReader(strings.NewReader("a\n")))); !errors.Is(err, iotest.ErrTimeout) {
		t.Fatalf("io.ReadAll: got %v, want iotest.ErrTimeout", err)
	}
}

func TestLineArrivesWhileInputStaysOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		go io.WriteString(w, saved.Forms("token\n")["UTF-16LE"])
		if line, err := bufio.NewReader(NewReader(r)).ReadString('\n'); line != "token\n" {
			t.Fatalf(`ReadString: got line %q, error %v; want line "token\n"`, line, err)
		}
	})
}

func TestReadFileRefusesEndlessFile(t *testing.T) {
	if _, err := ReadDecoded("/dev/zero", 10); err == nil || err.Error() != "/dev/zero is larger than 10 bytes" {
		t.Fatalf(`ReadFile("/dev/zero", 10): got %v, want an error and error "/dev/zero is larger than 10 bytes"`, err)
	}
}

// FuzzDecode checks that a text is decoded correctly from every encoding and line end, whatever the size of the
// reads.
func FuzzDecode(f *testing.F) {
	for _, s := range []string{"", "a\n\nb\tc", "é 😀 \u0a0d\n", "\xff\xfe\x00", strings.Repeat("long", 3000)} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, text string) {
		if n := len(Decode([]byte(text))); n > 2*len(text) {
			t.Fatalf("%d bytes became %d", len(text), n)
		}
		if CheckEncoding(text) != nil || strings.ContainsAny(text, "\r\ufeff") {
			return
		}

		text = "# " + text
		for name, form := range saved.Forms(text) {
			err := iotest.TestReader(NewReader(iotest.OneByteReader(strings.NewReader(form))), []byte(text))
			if got := string(Decode([]byte(form))); got != text || err != nil {
				t.Fatalf("%s: Decode: got %q, error %v; want %v and no error", name, got, err, text)
			}
		}
	})
}

func TestBackupsAndDisabledFilesAreRecognized(t *testing.T) {
	for _, name := range []string{"a~", "#a#", "a.dpkg-bak", "a.dpkg-remove", "a.ucf-dist", "a.disabled", "a.rpmorig", "a,v", "a.sh.pacnew"} {
		if !IsBackupOrDisabledName(name) {
			t.Errorf("%s is taken for an ordinary file", name)
		}
	}
	for _, name := range []string{"a", "a.sh", "dpkg-audit", "a.dpkg-audit.sh", "disabled"} {
		if IsBackupOrDisabledName(name) {
			t.Errorf("%s is taken for a backup", name)
		}
	}
}
