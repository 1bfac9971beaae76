package datacall

// Measure returns as Reply.Size the disk space that Volumes need on another node. The first Receive of a move gets it as
// Request.Size.
const Measure Op = "measure"
