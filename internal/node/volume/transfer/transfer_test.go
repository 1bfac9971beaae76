//go:build root

package transfer

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// populate creates a file of each kind.
func (p *pair) populate() {
	p.write("dir/plain", 0, []byte("plain"))
	p.write("dir/\xff\xfe\n", 0, nil)
	p.write("large", 0, noise(1, 1<<20+17))
	p.write("sparse", 1<<33, noise(2, 5000))
	p.write("sparse", 8192, noise(3, 4096))
	p.write("setuid", 0, []byte("program"))
	p.write("shared/before", 0, []byte("has no ACL"))
	check(p,
		os.Truncate(p.at("sparse"), 1<<34+1),
		os.Chown(p.at("setuid"), 100000, 4000000000), unix.Chmod(p.at("setuid"), 0o6755),
		unix.Setxattr(p.at("setuid"), "security.capability", []byte(capability), 0),
		unix.Setxattr(p.at("large"), "user.empty", nil, 0),
		unix.Setxattr(p.at("large"), "system.posix_acl_access", acl(7), 0),
		unix.Setxattr(p.at("shared"), "system.posix_acl_default", acl(8), 0),
		os.Chown(p.at("shared"), 5, 6), unix.Chmod(p.at("shared"), 0o3777),
		os.Symlink("/etc/passwd", p.at("symlink")), os.Lchown(p.at("symlink"), 1, 2),
		unix.Lsetxattr(p.at("symlink"), "trusted.a", []byte("b"), 0), setMtime(p.at("symlink"), -5, 123456789),
		unix.Mkfifo(p.at("fifo"), 0o640), unix.Mknod(p.at("socket"), unix.S_IFSOCK|0o755, 0),
		unix.Mknod(p.at("zero"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 5))),
		unix.Mknod(p.at("disk"), unix.S_IFBLK|0o600, int(unix.Mkdev(259, 70000))),
		os.Link(p.at("dir/plain"), p.at("link")), os.Link(p.at("symlink"), p.at("symlink2")),
		unix.Setxattr(p.Source, "user.root", []byte("x"), 0), os.Chown(p.Source, 9, 9), setMtime(p.Source, 1e9, 1),
	)
}

func TestAStillPassCopiesEverything(t *testing.T) {
	eachPair(t, func(p *pair) {
		p.populate()
		age()
		if stats := p.finish(); stats.Files != 15 || stats.Size != 1<<20+17+8192+4096+5+7+10 {
			p.Errorf("stats: %+v", stats)
		}
		p.write("setuid", 0, []byte("P"))
		check(p,
			unix.Setxattr(p.at("setuid"), "security.capability", []byte(capability), 0),
			unix.Removexattr(p.at("large"), "user.empty"), unix.Removexattr(p.Source, "user.root"),
			os.Rename(p.at("dir"), p.at("shared/dir")), os.Rename(p.at("fifo"), p.at("dir")),
			os.Remove(p.at("zero")), os.Mkdir(p.at("zero"), 0),
		)
		p.finish()
	}, "send", "copy", "send xfs", "copy xfs", "copy btrfs")
}

func TestHardLinksFollowTheirFirstName(t *testing.T) {
	eachPair(t, func(p *pair) {
		a, b := p.at("a"), p.at("b")
		check(p, os.Symlink("target", a), os.Link(a, b))
		p.finish()
		// Both names get a new inode.
		check(p, os.Remove(a), os.Remove(b), writeAt(a, 0, []byte("old")), os.Link(a, b))
		p.finish()
		// Only the first name does.
		check(p, os.Remove(a), writeAt(a, 0, []byte("new")))
		p.finish()
	}, "send")
}

// mutate makes a random change below root. Many changes fail, for example because of the file's type.
func mutate(r *rand.Rand, root string) {
	paths, dirs := []string{}, []string{root}
	_ = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && path != root {
			if paths = append(paths, path); d.IsDir() {
				dirs = append(dirs, path)
			}
		}
		return nil
	})
	name := filepath.Join(dirs[r.IntN(len(dirs))], []string{"a", "a.", "b", "c", "\xff"}[r.IntN(5)])
	paths = append(paths, name)
	path, offset := paths[r.IntN(len(paths))], r.Int64N(6*blockSize)
	key := []string{"user.a", "trusted.b", "system.posix_acl_access", "system.posix_acl_default"}[r.IntN(4)]
	switch r.IntN(20) {
	case 0, 1:
		_ = writeAt(name, 0, noise(r.Int(), r.IntN(4*blockSize)))
	case 2, 3, 4:
		var st unix.Stat_t
		_ = unix.Lstat(path, &st)
		_ = writeAt(path, offset, noise(r.Int(), r.IntN(9000)))
		_ = setMtime(path, 0, st.Mtim.Nano())
	case 5:
		_ = os.Truncate(path, offset)
	case 6:
		if fd, err := unix.Open(path, unix.O_WRONLY|unix.O_NONBLOCK, 0); err == nil {
			_ = unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset/2, r.Int64N(2*blockSize))
			_ = unix.Close(fd)
		}
	case 7, 8:
		_ = os.Mkdir(name, 0o755)
	case 9:
		_ = os.RemoveAll(path)
	case 10:
		_ = unix.Rename(path, name)
	case 11:
		_ = unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, paths[r.IntN(len(paths))], unix.RENAME_EXCHANGE)
	case 12, 13:
		_ = os.Remove(name)
		_ = os.Link(path, name)
	case 14:
		_ = os.Remove(name)
		_ = os.Symlink(fmt.Sprint("missing/", r.IntN(2)), name)
	case 15:
		_ = os.Remove(name)
		_ = unix.Mknod(name, []uint32{unix.S_IFIFO, unix.S_IFSOCK, unix.S_IFCHR}[r.IntN(3)], int(unix.Mkdev(0, 1+r.Uint32N(2))))
	case 16:
		_ = os.Lchown(path, r.IntN(3), r.IntN(3))
	case 17:
		_ = unix.Chmod(path, r.Uint32N(0o10000))
	case 18:
		_ = unix.Lsetxattr(path, key, acl(r.Uint32N(3)), 0)
	case 19:
		_ = unix.Lremovexattr(path, key)
	}
}

func TestRandomChangesBetweenPasses(t *testing.T) {
	seed := uint64(0)
	eachPair(t, func(p *pair) {
		seed++
		p.allowCachedHoles()
		r := rand.New(rand.NewPCG(seed, 0))
		for range 40 {
			for range r.IntN(40) {
				mutate(r, p.Source)
			}
			if r.IntN(3) > 0 {
				age()
			}
			if r.IntN(3) > 0 {
				p.finish()
			} else {
				p.pass(false)
			}
		}
	}, "send", "copy", "send tmpfs", "copy xfs", "copy btrfs")
}

// interrupt applies the first n operations of a pass, and describes the destination for the next one.
func (p *pair) interrupt(n int) {
	_, _ = p.run(p.Context(), &walker{}, p.dest, func(w *walker) error {
		d, err := openDestination(w.ctx, w.trees)
		if err != nil {
			return err
		}
		defer d.close()
		w.emit = func(op operation) error {
			if n--; n < 0 {
				return os.ErrClosed
			}
			return d.apply(op)
		}
		return w.walk()
	})
	_, err := Describe(p.Context(), p.Point, p.dest, p.After)
	check(p, err)
	p.Before = p.After
}

func TestAPassContinuesAnInterruptedOne(t *testing.T) {
	eachPair(t, func(p *pair) {
		p.write("large", 0, noise(1, 4*readSize))
		p.interrupt(4)
		if stats := p.finish(); stats.Changed != readSize {
			p.Errorf("%d bytes were sent, want only the missing %d", stats.Changed, readSize)
		}
		r := rand.New(rand.NewPCG(1, 0))
		for range 40 {
			for range 2 {
				for range r.IntN(30) {
					mutate(r, p.Source)
				}
				p.interrupt(r.IntN(40))
			}
			p.finish()
		}
	}, "send", "send xfs")
}

func TestTheNextPassMendsChangesDuringAPass(t *testing.T) {
	eachPair(t, func(p *pair) {
		p.allowCachedHoles()
		r := rand.New(rand.NewPCG(7, 0))
		for range 6 {
			done := make(chan struct{})
			go func() {
				defer close(done)
				for range 300 {
					mutate(r, p.Source)
				}
			}()
			for running := true; running; {
				select {
				case <-done:
					running = false
				default:
					if _, err := p.try(p.Context(), false); err != nil {
						<-done
						p.Fatal(err)
					}
				}
			}
			p.finish()
		}
	}, "send", "copy xfs")
}
