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
//   - SFTP sends many writes at once, so the file's length proves nothing. The upload keeps each block that has the
//     right hash, and fills the gaps. The "verify" step checks the result as always (R3).
//   - The old connection may still be open on the server. Late writes on it are harmless, because they go to
//     a file that has been replaced.
const (
	resumeBlock   = 256 << 10
	maxStalls     = 3                // give up after this many connections in a row make no progress
	redialTimeout = 30 * time.Second // how long reconnect keeps trying
	aliveTimeout  = 5 * time.Second
)

// SendArchive uploads the archive. If the connection is lost, it reconnects and resumes the upload.
func (s *ownedSSH) SendArchive(ctx context.Context, data string, art *artifact.Artifact) (how string, err error) {
	f, done, err := art.OpenArchive()
	if err != nil {
		return "", err
	}
	defer done()

	to := steps.IncomingArchivePath(data, art)
	size := art.Manifest.Archive.Size
	holder, lockErr := s.RunForOutput(ctx, hostshell.Script{Args: []string{path.Join(data, lock.File)}, Body: `cat "$1"`, MaxStdout: 4 << 10})

	how, err = s.upload(ctx, to, f, size)
	if lockErr != nil { // without the lock, nothing shows that resuming is safe; a PluginTryout has no lock file
		return how, err
	}

	var best int64
	stalls := 0
	for n := 2; err != nil && ctx.Err() == nil && !s.PingOrClose(aliveTimeout); n++ {
		if stalls == maxStalls {
			return "", fault.New(fault.Unreachable, "unreachable", "the upload made no progress after %d attempts on new connections: %w", maxStalls, err)
		}

		s.env.Progressf("upload: connection lost; reconnecting")
		if holder, err = s.reconnectAndRelock(ctx, data, holder); err != nil {
			return "", fmt.Errorf("cannot resume the upload after the connection was lost: %w", err)
		}

		var kept int64
		kept, err = s.uploadMissingBlocks(ctx, to, f)
		stalls++
		if kept > best {
			best = kept
			stalls = 0
		}
		how = fmt.Sprintf("%d connections", n)
	}

	return how, err
}

// progressWriter reports the progress of an upload.
type progressWriter struct {
	sent, size int64
	report     func(sent, size int64)
}

func (w *progressWriter) Write(p []byte) (int, error) {
	w.sent += int64(len(p))
	w.report(w.sent, w.size)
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

// reconnectAndRelock replaces the SSH connection, and takes over the lock of the old one. `holder` is the expected content
// of the lock file, and the result is the new content.
func (s *ownedSSH) reconnectAndRelock(ctx context.Context, data string, holder []byte) ([]byte, error) {
	s.Close()
	end := time.Now().Add(redialTimeout)
	for {
		err := s.dial(ctx, nil)
		if err == nil {
			break
		}

		if f := fault.Of(err); f.ExitStatus != fault.Unreachable || wire.IsSSHOrSudoRefusal(f.Code) || time.Now().After(end) {
			return nil, err
		}

		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(time.Second):
		}
	}

	// Run refuses a host whose key is not pinned (R2).
	res, err := s.Run(ctx, hostshell.Script{Args: []string{data, strings.TrimSpace(string(holder))}, Body: relockScript})
	if err != nil {
		return nil, err
	}

	return res.Stdout, lock.ScriptError(res.ExitCode, res.StderrTail)
}

// fillGapScript writes its input into the file $1, from block number $3 on. $2 is the size of a block. It captures
// dd's statistics, because printing them to a lost connection would make dd fail, and so remove the file.
const fillGapScript = `said=$(dd of="$1" bs="$2" seek="$3" conv=notrunc 2>&1) || { rm -f "$1"; echo "$said" >&2; exit 1; }`

// uploadMissingBlocks sends what a partial upload lacks. It returns the number of bytes that were already there, even if
// it then fails to send the remaining bytes.
func (s *ownedSSH) uploadMissingBlocks(ctx context.Context, partial string, f *io.SectionReader) (kept int64, err error) {
	gaps, err := s.keepMatchingBlocks(ctx, partial, f)
	if err != nil {
		return 0, err
	}

	kept = f.Size()
	for _, g := range gaps {
		kept -= g.length
	}

	progress := &progressWriter{kept, f.Size(), s.env.OnUploadProgress}
	for _, g := range gaps {
		_, err := s.RunForOutput(ctx, hostshell.Script{
			Body:      fillGapScript,
			Args:      []string{partial, strconv.Itoa(resumeBlock), strconv.FormatInt(g.offset/resumeBlock, 10)},
			Stdin:     io.TeeReader(io.NewSectionReader(f, g.offset, g.length), progress),
			StdinSize: g.length,
			Timeout:   steps.StepTimeout,
		})
		if err != nil {
			return kept, err
		}
	}

	return kept, nil
}

// keepBlocksScript replaces the file $1 with a copy of the blocks that have the right hash. $2 is the size of a block.
// Standard input lists the expected hashes, one per line. For each, the script prints + if it has kept the block,
// or - if not.
const keepBlocksScript = steps.HashFunctions + `
umask 077
cd "${1%/*}" || exit 1
block=.incoming-block.$$
kept=.incoming-kept.$$
trap 'rm -f "$block" "$kept"' EXIT
true > "$kept" || exit 1
n=0
while read -r sum; do
  if dd if="$1" of="$block" bs="$2" skip="$n" count=1 2>/dev/null && echo "$sum  $block" | check_sums; then
    dd if="$block" of="$kept" bs="$2" seek="$n" conv=notrunc 2>/dev/null || exit 1
    printf %s +
  else
    printf %s -
  fi
  n=$((n + 1))
done
mv -f "$kept" "$1"`

// keepMatchingBlocks reduces the partial upload to the blocks that match the archive, and returns what is missing.
func (s *ownedSSH) keepMatchingBlocks(ctx context.Context, partial string, f *io.SectionReader) ([]missingRange, error) {
	const maxBlocks = 1000 // keeps the list of hashes within the size limit for script input
	var sums []byte
	blocks := min(f.Size()/resumeBlock, maxBlocks)
	for i := range blocks {
		h := sha256.New()
		if _, err := io.Copy(h, io.NewSectionReader(f, i*resumeBlock, resumeBlock)); err != nil {
			return nil, fmt.Errorf("cannot read artifact: %w", err)
		}
		sums = fmt.Appendf(sums, "%x\n", h.Sum(nil))
	}

	out, err := s.RunForOutput(ctx, hostshell.Script{Args: []string{partial, strconv.Itoa(resumeBlock)}, InlineStdin: sums, Body: keepBlocksScript})
	if err != nil {
		return nil, err
	}

	marks := strings.TrimSpace(string(out))
	if int64(len(marks)) != blocks {
		return nil, fmt.Errorf("the machine reports an invalid list of uploaded blocks: %.20q (expected %d blocks)", out, blocks)
	}

	return missingRanges(marks, f.Size()), nil
}

// missingRange is a range of bytes that a partial upload lacks. It begins at a block.
type missingRange struct{ offset, length int64 }

// missingRanges returns the ranges of a file that the output of keepBlocksScript does not mark as kept.
func missingRanges(marks string, size int64) []missingRange {
	var gaps []missingRange
	for offset := int64(0); offset < size; offset += resumeBlock {
		if block := int(offset / resumeBlock); block < len(marks) && marks[block] == '+' {
			continue
		}
		length := min(resumeBlock, size-offset)
		if last := len(gaps) - 1; last >= 0 && gaps[last].offset+gaps[last].length == offset {
			gaps[last].length += length
		} else {
			gaps = append(gaps, missingRange{offset, length})
		}
	}

	return gaps
}
