package install

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/lock"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/hostshell"
)

// An upload continues on a new connection if its connection is lost.
//
//   - Losing the connection frees the install lock. The upload continues only if the lock file is unchanged,
//     because then no other installer has changed the installation.
//   - SFTP writes out of order, so the length of the file proves nothing. The upload keeps all blocks before
//     the first one with a wrong hash. The "verify" step checks the result as always (R3).
//   - The old connection may still be open on the server. Late writes on it are harmless, because they go to
//     a file that has been replaced.
const (
	resumeBlock = 256 << 10
	maxStalls   = 3                // give up after this many connections in a row make no progress
	redialFor   = 30 * time.Second // how long reconnect keeps trying
	aliveWithin = 5 * time.Second
)

// SendArchive uploads the archive. If the connection is lost, it reconnects and resumes the upload.
func (c *ownedSSH) SendArchive(ctx context.Context, data string, art *artifact.Artifact) (how string, err error) {
	f, done, err := art.OpenArchive()
	if err != nil {
		return "", err
	}
	defer done()
	to := steps.ArchivePath(data, art)
	size := art.Manifest.Archive.Size
	holder, lockErr := c.RunOK(ctx, hostshell.Script{Args: []string{path.Join(data, lock.File)}, Body: `cat "$1"`, MaxStdout: 4 << 10})
	how, err = c.upload(ctx, to, f, size)
	if lockErr != nil { // without the lock, nothing shows that resuming is safe; a Tryout has no lock file
		return how, err
	}
	var best int64
	stalls := 0
	for n := 2; err != nil && ctx.Err() == nil && !c.CheckAlive(aliveWithin); n++ {
		if stalls == maxStalls {
			return "", fault.New(fault.Unreachable, "unreachable", "the upload made no progress in %d attempts, each on a new connection: %w", maxStalls, err)
		}
		c.env.Notice("upload: the connection was lost; connecting again")
		if holder, err = c.reconnect(ctx, data, holder); err != nil {
			return "", fmt.Errorf("cannot continue the upload after a lost connection: %w", err)
		}
		var kept int64
		kept, err = c.keepBlocks(ctx, to, f, size)
		if err == nil && kept < size {
			rest := io.TeeReader(io.NewSectionReader(f, kept, size-kept), &meter{kept, size, c.env.Sent})
			_, err = c.RunOK(ctx, hostshell.Script{Args: []string{to}, Stdin: rest, StdinSize: size - kept,
				Timeout: steps.StepTimeout, Body: `cat >> "$1" || { rm -f "$1"; exit 1; }`})
		}
		stalls++
		if kept > best {
			best = kept
			stalls = 0
		}
		how = fmt.Sprintf("%d connections", n)
	}
	return how, err
}

// meter reports the progress of an upload.
type meter struct {
	sent, size int64
	report     func(sent, size int64)
}

func (m *meter) Write(p []byte) (int, error) {
	m.sent += int64(len(p))
	m.report(m.sent, m.size)
	return len(p), nil
}

// relockScript takes over the lock in the data directory $1, provided that the lock file still contains $2. It
// prints the file's new content.
const relockScript = `
[ "$(cat "$1/install.lock")" = "$2" ] || exit 90
rm -f "$1/install.lock"
set -- "$1"
(` + lock.Script + `
) || exit
cat "$1/install.lock"`

// reconnect replaces the SSH connection, and takes over the lock of the old one. `holder` is the expected content
// of the lock file, and the result is the new content.
func (c *ownedSSH) reconnect(ctx context.Context, data string, holder []byte) ([]byte, error) {
	c.Close()
	end := time.Now().Add(redialFor)
	for {
		err := c.dial(ctx, nil)
		if err == nil {
			break
		}
		if f := fault.Of(err); f.Exit != fault.Unreachable || wire.RefusesLogin(f.Code) || time.Now().After(end) {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(time.Second):
		}
	}
	// Run refuses a host whose key is not pinned (R2).
	res, err := c.Run(ctx, hostshell.Script{Args: []string{data, strings.TrimSpace(string(holder))}, Body: relockScript})
	if err != nil {
		return nil, err
	}
	return res.Stdout, lock.Outcome(res.Exit, res.Stderr)
}

// keepScript truncates the file $1 at the first block with a wrong hash, and prints the number of blocks that
// remain. $2 is the size of a block. Standard input lists the expected block hashes, one per line.
const keepScript = steps.Hashing + `
umask 077
cd "${1%/*}" || exit 1
trap 'rm -f .incoming-block .incoming-kept' EXIT
true > .incoming-kept || exit 1
n=0
while read -r sum && dd if="$1" of=.incoming-block bs="$2" skip="$n" count=1 2>/dev/null && echo "$sum  .incoming-block" | check_sums; do
  cat .incoming-block >> .incoming-kept || exit 1
  n=$((n + 1))
done
mv -f .incoming-kept "$1" && echo "$n"`

// keepBlocks truncates the partial upload to the leading blocks that match the archive, and returns the new
// length in bytes.
func (c *ownedSSH) keepBlocks(ctx context.Context, partial string, f *io.SectionReader, size int64) (int64, error) {
	const maxBlocks = 1000 // keeps the list of hashes within the size limit for script input
	var sums []byte
	blocks := min(size/resumeBlock, maxBlocks)
	for i := range blocks {
		h := sha256.New()
		if _, err := io.Copy(h, io.NewSectionReader(f, i*resumeBlock, resumeBlock)); err != nil {
			return 0, fmt.Errorf("cannot read artifact: %w", err)
		}
		sums = fmt.Appendf(sums, "%x\n", h.Sum(nil))
	}
	out, err := c.RunOK(ctx, hostshell.Script{Args: []string{partial, strconv.Itoa(resumeBlock)}, Input: sums, Body: keepScript})
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(out)), 10, 64)
	if err != nil || n < 0 || n > blocks {
		return 0, fmt.Errorf("the machine reports an invalid number of uploaded blocks: %.20q (expected at most %d)", out, blocks)
	}
	return n * resumeBlock, nil
}
