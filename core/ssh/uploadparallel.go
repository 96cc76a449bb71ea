package ssh

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/sync/errgroup"
)

// uploadPlan says how to send a file by SFTP.
//
// An SSH server limits the unacknowledged bytes per channel (2 MiB in OpenSSH, CHAN_SES_WINDOW_DEFAULT). With
// a round trip of 100 ms, one channel therefore carries at most 20 MB/s, so a large file is split over
// several channels. More data in flight is not always faster, because sshd copies its whole backlog with every
// packet. A backlog of 2 MiB makes an upload five times slower than one of 256 KiB.
type uploadPlan struct {
	channels        int // each channel needs a process on the host
	packetsInFlight int // how many 32 KiB packets each channel keeps in flight
}

var (
	lowRTTPlan  = uploadPlan{1, 16}
	midRTTPlan  = uploadPlan{4, 16}
	highRTTPlan = uploadPlan{8, 32}
)

const (
	midRTTThreshold  = 10 * time.Millisecond // the minimum round-trip time for midRTTPlan
	highRTTThreshold = 40 * time.Millisecond
	// minPartSize is the smallest part of a file that gets its own channel, in bytes.
	minPartSize = 1 << 20
)

// UploadBlockSize is the unit in which a caller can resume an upload, in bytes. Each part of a file begins at a multiple
// of it, so an interrupted part leaves only its last block incomplete.
const UploadBlockSize = 256 << 10

// planUpload chooses the plan for a file of the given size.
func (c *Conn) planUpload(r io.Reader, size int64) uploadPlan {
	w := lowRTTPlan
	if _, ok := r.(io.ReaderAt); ok && c.rtt >= highRTTThreshold {
		w = highRTTPlan
	} else if ok && c.rtt >= midRTTThreshold {
		w = midRTTPlan
	}
	w.channels = max(1, min(w.channels, int(size/minPartSize)))
	return w
}

// uploadParallel splits a file into parts and writes them to the same remote file, one channel per part. If
// the server refuses some channels, the remaining parts are sent afterwards over a channel that did open.
func (c *Conn) uploadParallel(ctx context.Context, w uploadPlan, path string, r io.ReaderAt, size int64, progress func(int64)) (err error) {
	tell := newProgressAggregator(progress)
	blocks := (size + UploadBlockSize - 1) / UploadBlockSize
	start := func(part int) int64 { return min(size, blocks*int64(part)/int64(w.channels)*UploadBlockSize) }

	clients, refused := make([]*sftp.Client, w.channels), make([]error, w.channels)
	defer func() { c.closeSFTPClients(clients, err != nil) }()

	send := func(ctx context.Context, cl *sftp.Client, i int) (err error) {
		stop := context.AfterFunc(ctx, func() { cl.Close() }) // an error in one channel ends the others
		defer stop()

		f, err := cl.OpenFile(path, os.O_WRONLY|os.O_CREATE)
		if err != nil {
			return err
		}

		// Do not close the file explicitly: that costs a round trip, and closing the channel closes the file
		// anyway. No error is missed, because every write is acknowledged and the file's hash is verified
		// afterwards.
		from := start(i)
		if _, err := f.Seek(from, io.SeekStart); err != nil {
			return err
		}

		length := start(i+1) - from
		return (&sizedProgressReader{r: io.NewSectionReader(r, from, length), remaining: length, progress: tell()}).copyTo(f)
	}

	g, gctx := errgroup.WithContext(ctx)
	var made sync.Once
	for i := range w.channels {
		g.Go(func() error {
			cl, err := c.openSFTP(gctx, w.packetsInFlight)
			if err != nil {
				refused[i] = err
				return nil
			}

			clients[i] = cl
			// setModeAndSize() opens the file a second time, so that it can run in parallel with the writes. An sftp.File
			// handles only one request at a time.
			made.Do(func() {
				g.Go(func() error { return setModeAndSize(cl, path, size) })
			})
			return send(gctx, cl, i)
		})
	}

	if err = g.Wait(); err != nil {
		return err
	}

	one := slices.IndexFunc(clients, func(cl *sftp.Client) bool { return cl != nil })
	if one < 0 {
		return &noSFTPError{errors.Join(refused...)}
	}

	for i, err := range refused {
		if err == nil {
			continue
		}
		if err := send(ctx, clients[one], i); err != nil {
			return err
		}
	}

	return nil
}

// pendingWritesTimeout is how long to wait for the host to finish its pending writes.
const pendingWritesTimeout = 5 * time.Second

// closeSFTPClients closes the SFTP clients, by default in the background to save a round trip. Set "wait" if the
// upload will be retried, so that writes still in flight cannot overwrite the new content.
func (c *Conn) closeSFTPClients(clients []*sftp.Client, wait bool) {
	var channels sync.WaitGroup
	for _, cl := range clients {
		if cl != nil {
			channels.Add(1)
			c.wg.Go(func() {
				defer channels.Done()
				cl.Close() // Close returns when the program on the host has ended
			})
		}
	}

	if !wait {
		return
	}

	over := make(chan struct{})
	c.wg.Go(func() {
		channels.Wait()
		close(over)
	})

	select {
	case <-over:
	case <-time.After(pendingWritesTimeout):
	}
}

// setModeAndSize sets the mode of the file to 0600, and sets its size. It creates the file if
// necessary.
func setModeAndSize(cl *sftp.Client, path string, size int64) error {
	f, err := cl.OpenFile(path, os.O_WRONLY|os.O_CREATE)
	if err != nil {
		return err
	}
	return errors.Join(f.Chmod(0o600), f.Truncate(size), f.Close())
}

// noSFTPError means that no SFTP channel could be opened, so nothing was sent.
type noSFTPError struct{ err error }

func (e *noSFTPError) Error() string { return e.err.Error() }

// newProgressAggregator adds up the progress of several senders. The returned function creates the
// progress function for one sender.
func newProgressAggregator(progress func(int64)) func() func(int64) {
	var mu sync.Mutex
	var total int64
	return func() func(int64) {
		var before int64
		return func(n int64) {
			mu.Lock()
			defer mu.Unlock()
			total += n - before
			before = n
			if progress != nil {
				progress(total)
			}
		}
	}
}

// rttConn measures the round-trip time during a handshake. Each sample is the time from a write to the next
// read. The median is used, because unsolicited messages from the server make some samples too short.
type rttConn struct {
	net.Conn
	mu           sync.Mutex
	sentAt       time.Time // zero if nothing was sent since the last answer
	samples      []time.Duration
	samplingDone bool
}

// maxRTTSamples is the maximum number of round trips that are measured.
const maxRTTSamples = 32

func (p *rttConn) Write(b []byte) (int, error) {
	n, err := p.Conn.Write(b)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.samplingDone && p.sentAt.IsZero() {
		p.sentAt = time.Now()
	}
	return n, err
}

func (p *rttConn) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.samplingDone && n > 0 && !p.sentAt.IsZero() && len(p.samples) < maxRTTSamples {
		p.samples = append(p.samples, time.Since(p.sentAt))
		p.sentAt = time.Time{}
	}
	return n, err
}

// finishMedianRTT ends the measurement and returns its result, or 0 if there was no answer.
func (p *rttConn) finishMedianRTT() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.samplingDone = true
	if len(p.samples) == 0 {
		return 0
	}
	slices.Sort(p.samples)
	return p.samples[len(p.samples)/2]
}
