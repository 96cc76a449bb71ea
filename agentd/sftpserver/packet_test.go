package sftpserver

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
)

const (
	typeLstat, typeOpendir, typeRemove, typeRmdir, typeRealpath  = 7, 11, 13, 15, 16
	typeStat, typeRename, typeReadlink, typeData, typeAttributes = 17, 18, 19, 103, 105

	hasSize, hasOwner, hasMode, hasTimes = 1, 2, 4, 8
)

// wire builds the fields of a packet.
type wire []byte

func (w wire) text(s string) wire   { return append(w.word(uint32(len(s))), s...) }
func (w wire) word(n uint32) wire   { return binary.BigEndian.AppendUint32(w, n) }
func (w wire) offset(n uint64) wire { return binary.BigEndian.AppendUint64(w, n) }

func text(strings ...string) (w wire) {
	for _, s := range strings {
		w = w.text(s)
	}
	return w
}

func frameOf(kind uint8, fields wire) []byte {
	return text(string(slices.Concat(wire{kind}.word(7), fields)))
}

// rawClient sends packets that no well-behaved client would, and records the replies.
type rawClient struct {
	t       *testing.T
	in      io.Writer
	out     io.Reader
	replies strings.Builder
}

// send returns the reply's type, and what follows its ID.
func (c *rawClient) send(kind uint8, fields wire) (uint8, []byte) {
	c.in.Write(frameOf(kind, fields))
	var length uint32
	binary.Read(c.out, binary.BigEndian, &length)
	reply := make([]byte, length)
	if _, err := io.ReadFull(c.out, reply); err != nil || length < headerBytes {
		c.t.Fatalf("the server exited at the request %d %.40q", kind, fields)
	}
	return reply[0], reply[headerBytes:]
}

// ask records a reply. It leaves out the text of a status, which is a named difference: ours says why a request failed.
func (c *rawClient) ask(kind uint8, fields wire) {
	replyKind, body := c.send(kind, fields)
	fmt.Fprintf(&c.replies, "%d %.40q: %d ", kind, fields, replyKind)

	switch replyKind {
	case typeStatus:
		fmt.Fprintln(&c.replies, "status", binary.BigEndian.Uint32(body))
	case typeHandle:
		fmt.Fprintln(&c.replies, "a handle")
	case typeData:
		fmt.Fprintf(&c.replies, "%d bytes, %x\n", len(body)-4, sha256.Sum256(body))
	case typeAttributes:
		fmt.Fprintf(&c.replies, "%x\n", body[:len(body)-8]) // the times differ between the runs
	case typeName:
		name, _ := cutString(body[4:])
		fmt.Fprintln(&c.replies, name)
	default:
		fmt.Fprintf(&c.replies, "%q\n", body)
	}
}

func (c *rawClient) extended(name string, fields wire) {
	c.ask(typeExtended, slices.Concat(text(name), fields))
}

func (c *rawClient) handle(kind uint8, fields wire) string {
	replyKind, body := c.send(kind, fields)
	if replyKind != typeHandle {
		c.t.Fatalf("got the reply %d to %q", replyKind, fields)
	}
	handle, _ := cutString(body)
	return handle
}

func (c *rawClient) open(path string, flags uint32) handle {
	return handle(c.handle(typeOpen, text(path).word(flags).word(0)))
}

func (c *rawClient) openDir(path string) handle { return handle(c.handle(typeOpendir, text(path))) }

// handle differs between the servers, so on() keeps it out of the record.
type handle string

func (c *rawClient) on(h handle, kind uint8, fields wire) {
	c.hiding(func() { c.ask(kind, slices.Concat(text(string(h)), fields)) })
}

// hiding records only the reply of a request.
func (c *rawClient) hiding(request func()) {
	before := c.replies.String()
	c.replies.Reset()
	request()
	reply := c.replies.String()
	c.replies.Reset()
	c.replies.WriteString(before + reply[strings.LastIndex(reply, `": `)+1:])
}

// list records a directory's names, and their long form without its padding, which is a named difference.
func (c *rawClient) list(path string) {
	var lines []string
	dir := c.openDir(path)
	for {
		kind, body := c.send(typeReaddir, text(string(dir)))
		if kind != typeName {
			break
		}

		for rest := body[4:]; len(rest) > 0; {
			var name, long string
			name, rest = cutString(rest)
			long, rest = cutString(rest)
			rest = rest[32:] // the attributes
			lines = append(lines, name+" "+strings.Join(strings.Fields(long)[:5], " "))
		}
	}

	slices.Sort(lines)
	fmt.Fprintln(&c.replies, strings.Join(lines, "\n"))
}

const fixture = `seq 200000 >large; echo precious >small; mkdir dir full; touch full/file
ln -s small link; ln -s missing dangling; ln -s loop loop; ln -s full dirlink`

// paths has a path for each way in which a system call can fail.
var paths = []string{"small", "dir", "full", "link", "dirlink/", "dangling", "loop", "missing", "missing/below", "small/below", "",
	strings.Repeat("long", 100)}

var rawScenes = map[string]func(c *rawClient){
	"the version": func(c *rawClient) {
		_, extensions := c.send(typeInit, nil)
		fmt.Fprintf(&c.replies, "%q\n", extensions)
	},
	"large reads are answered in full": func(c *rawClient) {
		f := c.open("large", openRead)
		for _, size := range []uint32{1, 32 << 10, 64 << 10, maxData, 1 << 20} {
			c.on(f, typeRead, wire{}.offset(5).word(size))
		}
		c.on(f, typeRead, wire{}.offset(1288890).word(100))
		c.on(f, typeRead, wire{}.offset(1<<40).word(100))
	},
	"the largest write": func(c *rawClient) {
		c.on(c.open("new", openWrite|openCreate), typeWrite, wire{}.offset(3).text(strings.Repeat("x", maxData)))
	},
	"a handle allows only what it was opened for": func(c *rawClient) {
		for _, h := range []handle{c.open("small", openWrite), c.open("small", openRead), c.open("small", 0), c.openDir("dir"), "none"} {
			c.on(h, typeRead, wire{}.offset(0).word(4))
			c.on(h, typeWrite, wire{}.offset(8).text("!"))
			c.on(h, typeFstat, nil)
			c.on(h, typeFsetstat, wire{}.word(hasMode).word(0o640))
			c.hiding(func() { c.extended("fsync@openssh.com", text(string(h))) })
		}
		c.on(c.open("small", openRead), typeReaddir, nil)
		c.on(c.open("dir", openRead), typeRead, wire{}.offset(0).word(4))
	},
	"a closed handle": func(c *rawClient) {
		f := c.open("small", openRead)
		c.on(f, typeClose, nil)
		c.on(f, typeRead, wire{}.offset(0).word(4))
		c.on(f, typeClose, nil)
	},
	"flags of open": func(c *rawClient) {
		for flags := range uint32(64) {
			name := fmt.Sprint("flags", flags)
			c.ask(typeOpen, text(name).word(flags).word(hasMode).word(0o604))
			os.WriteFile(name+"-old", []byte("old"), 0o644)
			c.ask(typeOpen, text(name+"-old").word(flags).word(0))
		}
		c.on(c.open("small", openWrite|openAppend), typeWrite, wire{}.offset(0).text("end"))
	},
	"requests that only look at a path": func(c *rawClient) {
		for _, path := range paths {
			for _, kind := range []uint8{typeStat, typeLstat, typeReadlink, typeOpendir} {
				c.ask(kind, text(path))
			}
			c.ask(typeOpen, text(path).word(openRead).word(0))
		}
	},
	"realpath": func(c *rawClient) {
		for _, path := range []string{"", ".", "small", "link", "dirlink/..", "missing", "missing/below", "small/below", "/", "dir//"} {
			c.ask(typeRealpath, text(path))
			c.extended("expand-path@openssh.com", text(path))
		}
		for _, path := range []string{"~", "~/small", "~root", "~root/..", "~no-such-user"} {
			c.extended("expand-path@openssh.com", text(path))
		}
	},
	"mkdir":  onEachPath(typeMkdir, wire{}.word(hasMode).word(0o2750)),
	"rmdir":  onEachPath(typeRmdir, nil),
	"remove": onEachPath(typeRemove, nil),
	"setstat": onEachPath(typeSetstat,
		wire{}.word(hasSize|hasOwner|hasMode|hasTimes).offset(3).word(uint32(os.Getuid())).word(uint32(os.Getgid())).word(0o750).word(1e9).word(1e9)),
	"lsetstat": func(c *rawClient) {
		for _, path := range []string{"large", "link", "dangling", "missing"} {
			c.extended("lsetstat@openssh.com", text(path).word(hasTimes).word(1e9).word(1e9))
		}
		c.extended("lsetstat@openssh.com", text("link").word(hasMode).word(0o600))
		c.extended("lsetstat@openssh.com", text("link").word(hasSize).offset(0))
		c.extended("lsetstat@openssh.com", text("large").word(hasMode).word(0o600))
	},
	"renames and links": func(c *rawClient) {
		for _, pair := range [][]string{{"small", "large"}, {"dir", "full"}, {"link", "large"}, {"missing", "new"}, {"dir", "moved"}, {"loop", "new"}} {
			c.ask(typeRename, text(pair...))
		}
		c.ask(typeSymlink, text("../target", "made"))
		c.ask(typeSymlink, text("target", "small"))
		c.extended("hardlink@openssh.com", text("small", "hard"))
		c.extended("hardlink@openssh.com", text("small", "large"))
		c.extended("posix-rename@openssh.com", text("small", "large"))
		c.extended("posix-rename@openssh.com", text("moved", "full"))
	},
	"listings": func(c *rawClient) {
		for i := range 250 {
			os.WriteFile(fmt.Sprint("dir/", i), nil, 0o644)
		}
		c.list("dir")
		c.list("dirlink")
	},
	"copy-data": func(c *rawClient) {
		from, to := string(c.open("large", openRead)), string(c.open("new", openWrite|openCreate))
		for _, r := range []copyRequest{{from, 0, 0, to, 0}, {from, 5, 10, to, 1}, {from, 1288890, 1 << 20, to, 0}, {from, 0, 1, from, 9},
			{to, 0, 1 << 20, from, 0}, {"none", 0, 1, to, 0}} {
			c.hiding(func() { c.extended("copy-data", ssh.Marshal(r)) })
		}
	},
	"accounts": func(c *rawClient) {
		c.extended("home-directory", text("root"))
		c.extended("home-directory", text("no-such-user"))
		c.extended("users-groups-by-id@openssh.com", text(string(wire{}.word(0).word(54321)), string(wire{}.word(0))))
	},
	"limits and file systems": func(c *rawClient) {
		_, limits := c.send(typeExtended, text("limits@openssh.com"))
		_, byPath := c.send(typeExtended, text("statvfs@openssh.com", "."))
		_, byHandle := c.send(typeExtended, text("fstatvfs@openssh.com", string(c.open("small", openRead))))
		fmt.Fprintln(&c.replies, limits[:24]) // without the handle limit, which is a named difference
		for _, fields := range [][]byte{byPath, byHandle} {
			fmt.Fprintln(&c.replies, fields[:24], fields[72:]) // the free space changes, and the ID is a named difference
		}
		c.extended("statvfs@openssh.com", text("missing"))
		c.extended("fstatvfs@openssh.com", text("none"))
	},
}

func onEachPath(kind uint8, fields wire) func(*rawClient) {
	return func(c *rawClient) {
		for _, path := range paths {
			c.ask(kind, slices.Concat(text(path), fields))
		}
	}
}

func startRawClient(t *testing.T, server string) *rawClient {
	if out, err := exec.Command("sh", "-ec", fixture).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	cmd := exec.CommandContext(t.Context(), server)
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })

	c := &rawClient{t: t, in: in, out: out}
	c.send(typeInit, nil)
	return c
}

func TestRawPacketsBehaveAsWithOpenSSH(t *testing.T) {
	for name, play := range rawScenes {
		t.Run(name, func(t *testing.T) {
			sideBySide(t, func(t *testing.T, server string) string {
				c := startRawClient(t, server)
				play(c)
				return c.replies.String()
			})
		})
	}
}

// This is a named difference: OpenSSH does not answer an unknown type, and its client then waits forever.
func TestUnknownRequestIsAnswered(t *testing.T) {
	for _, request := range [][]byte{frameOf(77, text("x")), frameOf(typeVersion, nil), frameOf(typeExtended, text("unknown@example.org"))} {
		var out bytes.Buffer
		if err := Serve(bytes.NewReader(bytes.Repeat(request, 2)), &out); err != nil {
			t.Fatal(err)
		}
		unsupported := string(wire{typeStatus}.word(7).word(8))
		if got := strings.Count(out.String(), unsupported); got != 2 {
			t.Errorf("%q: got %q, want two refusals", request, out.Bytes())
		}
	}
}

// A file that is removed after its name was read fails as a dead mount point does.
func TestListingSkipsEntriesThatCannotBeExamined(t *testing.T) {
	dir, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	os.WriteFile(dir.Name()+"/last", nil, 0o644)

	f := &file{File: dir, isDir: true, unlisted: []string{"gone", "gone too", "also gone"}}
	entries := make([]os.FileInfo, 2)
	if n, err := f.ListAt(entries, 0); n != 1 || err != nil || entries[0].Name() != "last" {
		t.Errorf("got %v, %v; want only the last file", entries[:n], err)
	}
	if n, err := f.ListAt(entries, 1); n != 0 || err != io.EOF {
		t.Errorf("got %d entries, %v; want the end", n, err)
	}
}

// changesFiles matches the requests that a fuzzer must not run, because they name arbitrary paths.
var changesFiles = regexp.MustCompile(`rename|hardlink`)

func FuzzReplyHasIDOfRequest(f *testing.F) {
	f.Add(frameOf(typeMkdir, text("dir").word(0))[4:])
	f.Add(frameOf(typeOpen, text("file").word(openWrite))[4:])
	for _, e := range extensions {
		f.Add(frameOf(typeExtended, text(e.name, "1", "2"))[4:])
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		if len(raw) < headerBytes || raw[0] == typeInit || changesFiles.Match(raw) {
			return
		}
		id := bytes.Clone(raw[1:headerBytes])
		if reply := new(server).answerOrPrepare(raw); reply != nil && !bytes.Equal(reply[1:headerBytes], id) {
			t.Errorf("got %q for %q", reply, raw)
		}
	})
}
