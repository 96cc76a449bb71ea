package install

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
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

// sendResuming uploads the archive f. If the connection is lost, it reconnects and resumes the upload.
func (r *run) sendResuming(ctx context.Context, f *os.File, size int64) (how string, err error) {
	lock, _, lockErr := r.remote.ReadFile(ctx, path.Join(r.dirs.Data, "install.lock"), 0)
	how, err = r.conn.Upload(ctx, r.archivePath(), f, size, func(sent int64) { r.Sent(sent, size) })
	// Do not resume if the caller owns the connection, or if the lock file cannot be read. A Tryout has no lock file.
	if r.borrowed || lockErr != nil {
		return how, err
	}
	var best int64
	for n, stalls := 2, 0; err != nil && ctx.Err() == nil && !r.conn.CheckAlive(aliveWithin); n++ {
		if stalls == maxStalls {
			return "", fault.New(fault.Unreachable, "unreachable", "the upload made no progress in %d attempts, each on a new connection: %w", maxStalls, err)
		}
		r.Notice("upload: the connection was lost; connecting again")
		if lock, err = r.reconnect(ctx, lock); err != nil {
			return "", fmt.Errorf("cannot continue the upload after a lost connection: %w", err)
		}
		var kept int64
		if kept, err = r.keepBlocks(ctx, f, size); err == nil && kept < size {
			rest := io.TeeReader(io.NewSectionReader(f, kept, size-kept), &meter{kept, size, r.Sent})
			_, err = r.conn.RunOK(ctx, ssh.Script{Args: []string{r.archivePath()}, Stdin: rest, StdinSize: size - kept,
				Timeout: stepTimeout, Body: `cat >> "$1" || { rm -f "$1"; exit 1; }`})
		}
		if stalls++; kept > best {
			best, stalls = kept, 0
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
(` + lockScript + `
) || exit
cat "$1/install.lock"`

// reconnect replaces r.conn, and takes over the lock of the old connection. `lock` is the expected content of
// the lock file, and the result is the new content.
func (r *run) reconnect(ctx context.Context, lock []byte) ([]byte, error) {
	r.conn.Close()
	for end := time.Now().Add(redialFor); ; {
		conn, err := r.Connect(ctx, r.o.Host, r.o.SSH, nil)
		if err == nil {
			r.conn, r.remote = conn, r.remote.Over(conn)
			break
		}
		if fault.Of(err).Exit != fault.Unreachable || time.Now().After(end) {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(time.Second):
		}
	}
	// Run refuses a host whose key is not pinned (R2).
	res, err := r.conn.Run(ctx, ssh.Script{Args: []string{r.dirs.Data, strings.TrimSpace(string(lock))}, Body: relockScript})
	if err != nil {
		return nil, err
	}
	return res.Stdout, locked(strconv.Itoa(res.Exit))
}

// keepScript truncates the file $1 at the first block with a wrong hash, and prints the number of blocks that
// remain. $2 is the size of a block. Standard input lists the expected block hashes, one per line.
const keepScript = hashing + `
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
func (r *run) keepBlocks(ctx context.Context, f *os.File, size int64) (int64, error) {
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
	out, err := r.conn.RunOK(ctx, ssh.Script{Args: []string{r.archivePath(), strconv.Itoa(resumeBlock)}, Input: sums, Body: keepScript})
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(out)), 10, 64)
	if err != nil || n < 0 || n > blocks {
		return 0, fmt.Errorf("the machine reports an invalid number of uploaded blocks: %.20q (expected at most %d)", out, blocks)
	}
	return n * resumeBlock, nil
}
