"""What programs do with Docker's SDK for Python, each answer looked at."""
import io
import tarfile

import docker


def eq(got, want):
    assert got == want, "got %r, want %r" % (got, want)


def refused(error, call):
    try:
        call()
    except error as e:
        return e
    raise AssertionError("%s is not raised" % error.__name__)


c = docker.from_env()

# images
image, _ = c.images.build(fileobj=io.BytesIO(b"FROM busybox\nARG V\nRUN echo made$V > /f\nCMD cat /f\n"), buildargs={"V": "2"}, tag="sdk:1", rm=True)
eq(image.id, c.images.get("sdk:1").id)
eq(c.containers.run(image.id, remove=True), b"made2\n")
saved = b"".join(image.save(named=True))
c.images.remove("sdk:1")
refused(docker.errors.ImageNotFound, lambda: c.images.get("sdk:1"))
eq(c.images.load(saved)[0].tags, ["sdk:1"])
refused(docker.errors.BuildError, lambda: c.images.build(fileobj=io.BytesIO(b"FROM busybox\nRUN exit 7\n"), rm=True, forcerm=True))

# a command
e = refused(docker.errors.ContainerError, lambda: c.containers.run("busybox", ["sh", "-c", "echo bad >&2; exit 3"], remove=True))
eq((e.exit_status, e.stderr), (3, b"bad\n"))

# a server
net = c.networks.create("sdk-net")
vol = c.volumes.create("sdk-data")
web = c.containers.run("nginx", detach=True, name="sdk-web", network="sdk-net", ports={"80/tcp": None}, volumes={"sdk-data": {"bind": "/data", "mode": "rw"}}, labels={"l": "m"})
web.reload()
assert web.ports["80/tcp"][0]["HostPort"], web.ports
eq([x.name for x in c.containers.list(filters={"label": "l=m", "network": "sdk-net"})], ["sdk-web"])
assert b"nginx" in c.containers.run("busybox", "wget -q -O - http://sdk-web/", network="sdk-net", remove=True)
eq(web.exec_run(["sh", "-c", "echo o; echo e >&2; exit 4"], demux=True), (4, (b"o\n", b"e\n")))

tar = io.BytesIO()
with tarfile.open(fileobj=tar, mode="w") as t:
    head = tarfile.TarInfo("file")
    head.size = 3
    t.addfile(head, io.BytesIO(b"abc"))
assert web.put_archive("/data", tar.getvalue())
bits, stat = web.get_archive("/data/file")
eq((stat["name"], stat["size"]), ("file", 3))
eq(tarfile.open(fileobj=io.BytesIO(b"".join(bits))).extractfile("file").read(), b"abc")

eq(web.stats(stream=False)["name"], "/sdk-web")
assert b"GET / " in web.logs()
web.stop(timeout=1)
eq(web.wait()["StatusCode"], 0)
web.remove()
net.remove()
vol.remove()
refused(docker.errors.NotFound, lambda: c.containers.get("sdk-web"))

# following
talker = c.containers.run("busybox", ["sh", "-c", "for i in 1 2 3; do echo $i; done; exit 5"], detach=True)
eq(b"".join(talker.logs(stream=True, follow=True)), b"1\n2\n3\n")
eq(talker.wait()["StatusCode"], 5)
talker.remove()
