package depot

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxParallelPrefetches is how many objects are downloaded at once.
	maxParallelPrefetches = 4
	// minPrefetchRate is the throughput, in bytes per second, from which round trips leave a link noticeably idle. A slower link
	// gains nothing from more connections.
	minPrefetchRate = 4 << 20
	// minRateSampleBytes is how many bytes must have arrived before the throughput counts. A traffic shaper lets a short
	// burst through.
	minRateSampleBytes = 512 << 10
	// prefetchTimeout is twice the time that all concurrent downloads take at minPrefetchRate.
	prefetchTimeout = 2 * maxParallelPrefetches * FilesPieceBytes / minPrefetchRate * time.Second
)

// prefetcher keeps a fast link busy by writing the files of later objects, as an earlier download could have. It cannot change
// which bytes arrive: archiveDownloader.downloadObject verifies each file, and resumes or repeats it as usual. Only the
// downloader's goroutine calls it.
type prefetcher struct {
	client    *Client
	startedAt time.Time
	// downloadedBytes counts the bytes since then, including those that the archiveDownloader downloads itself.
	downloadedBytes atomic.Int64

	runningByPath map[string]prefetch // by the path of the object's file
	wg            sync.WaitGroup
	disabled      bool
}

// prefetch is the download of one object.
type prefetch struct {
	done   chan struct{}
	cancel context.CancelFunc
}

func newPrefetcher(c *Client) *prefetcher {
	return &prefetcher{client: c, startedAt: time.Now(), runningByPath: map[string]prefetch{}}
}

// isUseful reports whether more connections would speed up the download without crowding out check-ins.
func (p *prefetcher) isUseful() bool {
	n := p.downloadedBytes.Load()
	isFast := n >= minRateSampleBytes && float64(n) >= minPrefetchRate*time.Since(p.startedAt).Seconds()
	return isFast && !p.disabled && !p.client.usesPlanePort()
}

// usesPlanePort reports whether the client reaches depotd on port 443, where the plane or nginx accepts a limited
// number of connections for both services.
func (c *Client) usesPlanePort() bool {
	if c.portDialer != nil {
		return c.portDialer.history.usedPlanePort.Load()
	}
	u, err := url.Parse(c.url)
	return c.pin != "" && (err != nil || u.Port() == "" || u.Port() == planePort)
}

// start makes one attempt to download an object, unless its file exists.
func (p *prefetcher) start(ctx context.Context, objectURL, path string) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	p.runningByPath[path] = prefetch{done, cancel}

	save := func(response *http.Response) error {
		n, err := io.Copy(file, io.LimitReader(response.Body, MaxObjectBytes))
		p.downloadedBytes.Add(n)
		return err
	}
	p.wg.Go(func() {
		defer close(done)
		defer cancel()
		defer file.Close()
		p.client.doStreaming(ctx, request{method: http.MethodGet, path: objectURL}, save) // the downloader retries, and reports errors
	})
}

// await returns when nothing writes to an object's file any more. If the link has become slow, it stops prefetching for good.
func (p *prefetcher) await(path string) {
	one, isRunning := p.runningByPath[path]
	if !isRunning {
		return
	}

	select {
	case <-one.done:
		delete(p.runningByPath, path)
	case <-time.After(prefetchTimeout):
		p.stop()
	}
}

// stop cancels all downloads, and waits for them. Their bytes stay in the files.
func (p *prefetcher) stop() {
	p.disabled = true
	for _, one := range p.runningByPath {
		one.cancel()
	}
	p.wg.Wait()
	clear(p.runningByPath)
}
