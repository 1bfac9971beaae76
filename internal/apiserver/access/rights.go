package access

import (
	"maps"

	"github.com/skep-dev/skep/internal/cluster"
)

// Right says which role a client needs for a route, and what the route is about. The second part decides what
// clients can do whose rights are limited to stacks or labels.
type Right struct {
	Role cluster.Role
	On   Target
	// Sealed means that the clients of a sealed stack may use the route.
	Sealed bool
}

// The values of Right.Sealed.
const open, closed = true, false

// Target is what a request is about.
type Target int

// Targets.
const (
	Whole    Target = iota // the host or the swarm: not for clients that are limited to a part of it
	NoObject               // the answer is the same for all clients
	OnList                 // the answer only has the client's objects; see Request.Show
	InBody                 // the new object in the body; see Request.Permit
	OnContainer
	InsideContainer // also the processes and files in it
	OnExec
	OnService
	OnTask
	OnNetwork
	OnVolume
	OnSecret
	OnConfig
	OnData  // the volumes, backups and mutes of all nodes, which the leader checks; see Request.Rights
	OnImage // images belong to no stack: those of the client's containers
	OnFiles // the shipped files of a stack; see Request.PermitFiles
	OnOwn   // it concerns all objects, and the leader limits it to the client's; see Request.Rights
)

// String says whether a client that is limited to a part of the swarm may use a route.
func (t Target) String() string {
	switch t {
	case Whole:
		return "no"
	case NoObject:
		return "yes"
	}
	return "own objects"
}

const (
	read    = cluster.RoleRead
	logs    = cluster.RoleLogs
	operate = cluster.RoleOperate
	admin   = cluster.RoleAdmin
)

// rights is the table of who may do what: a row for each route of the API. A route without a row is for admin
// alone, and a test fails.
var rights = map[string]Right{
	"GET /_ping":   {read, NoObject, open},
	"GET /version": {read, NoObject, open},
	"GET /info":    {read, NoObject, open},
	"GET /events":  {read, OnList, open},

	"GET /containers/json":               {read, OnList, open},
	"GET /containers/{id}/json":          {read, OnContainer, open},
	"GET /containers/{id}/top":           {read, OnContainer, open},
	"GET /containers/{id}/stats":         {read, OnContainer, open},
	"GET /containers/{id}/changes":       {read, OnContainer, open},
	"POST /containers/{id}/wait":         {read, OnContainer, open},
	"GET /containers/{id}/logs":          {logs, OnContainer, open},
	"POST /containers/create":            {operate, InBody, closed},
	"POST /containers/{id}/start":        {operate, OnContainer, open},
	"POST /containers/{id}/stop":         {operate, OnContainer, open},
	"POST /containers/{id}/restart":      {operate, OnContainer, open},
	"POST /containers/{id}/kill":         {operate, OnContainer, open},
	"POST /containers/{id}/pause":        {operate, OnContainer, open},
	"POST /containers/{id}/unpause":      {operate, OnContainer, open},
	"POST /containers/{id}/rename":       {operate, OnContainer, closed},
	"POST /containers/{id}/resize":       {operate, OnContainer, open},
	"POST /containers/{id}/update":       {operate, OnContainer, closed},
	"DELETE /containers/{id}":            {operate, OnContainer, open},
	"POST /containers/{id}/exec":         {operate, InsideContainer, open},
	"POST /containers/{id}/attach":       {operate, InsideContainer, open},
	"GET /containers/{id}/attach/ws":     {operate, InsideContainer, open},
	"GET /containers/{id}/archive":       {operate, InsideContainer, open},
	"PUT /containers/{id}/archive":       {operate, InsideContainer, open},
	"GET /containers/{id}/export":        {operate, InsideContainer, open},
	"GET /exec/{id}/json":                {operate, OnExec, open},
	"POST /exec/{id}/start":              {operate, OnExec, open},
	"POST /exec/{id}/resize":             {operate, OnExec, open},
	"POST /skep/containers/{id}/connect": {operate, InsideContainer, open}, // to ports that are not published
	"POST /containers/prune":             {operate, Whole, closed},
	"POST /commit":                       {admin, Whole, closed}, // the container is in the query
	"GET /containers/{id}/checkpoints":   {admin, Whole, closed},

	"POST /containers/{id}/checkpoints":                {admin, Whole, closed},
	"DELETE /containers/{id}/checkpoints/{checkpoint}": {admin, Whole, closed},

	"GET /images/json":                   {read, OnList, open},
	"GET /images/{name...}/json":         {read, OnImage, open},
	"GET /images/{name...}/history":      {read, OnImage, open},
	"GET /images/{name...}/attestations": {read, OnImage, open},
	"GET /images/search":                 {operate, NoObject, closed}, // calls a registry
	"GET /distribution/{name...}/json":   {operate, NoObject, open},
	"GET /images/get":                    {operate, Whole, closed},
	"GET /images/{name...}/get":          {operate, Whole, closed},
	"POST /images/create":                {operate, Whole, closed},
	"POST /images/load":                  {admin, Whole, closed},
	"POST /images/prune":                 {operate, Whole, closed},
	"POST /images/{name...}/tag":         {admin, Whole, closed},
	"POST /images/{name...}/push":        {operate, Whole, closed},
	"DELETE /images/{name...}":           {operate, Whole, closed},
	"POST /auth":                         {operate, NoObject, open}, // not to the swarm's registry; see httpapi.withoutNodeRights

	// Builds can ask for the host's network and for privileges, and BuildKit's own API says so where only
	// BuildKit reads it.
	"POST /build":        {admin, Whole, closed},
	"POST /build/cancel": {admin, Whole, closed},
	"POST /build/prune":  {admin, Whole, closed},
	"POST /session":      {admin, Whole, closed},
	"POST /grpc":         {admin, Whole, closed},

	"GET /networks":                  {read, OnList, open},
	"GET /networks/{id}":             {read, OnNetwork, open},
	"POST /networks/create":          {operate, InBody, open},
	"POST /networks/{id}/connect":    {operate, OnNetwork, closed},
	"POST /networks/{id}/disconnect": {operate, OnNetwork, closed},
	"DELETE /networks/{id}":          {operate, OnNetwork, open},
	"POST /networks/prune":           {operate, Whole, closed},

	"GET /volumes":              {read, OnList, open},
	"GET /volumes/{name...}":    {read, OnVolume, open},
	"POST /volumes/create":      {operate, InBody, closed},
	"PUT /volumes/{name}":       {operate, OnVolume, closed},
	"DELETE /volumes/{name...}": {operate, OnVolume, open},
	"POST /volumes/prune":       {operate, Whole, closed},

	"POST /skep/borrowed-volumes":           {admin, Whole, closed},
	"DELETE /skep/borrowed-volumes":         {admin, Whole, closed},
	"POST /skep/borrowed-volumes/take-over": {admin, Whole, closed},

	"GET /services":              {read, OnList, open},
	"GET /services/{id}":         {read, OnService, open},
	"GET /services/{id}/logs":    {logs, OnService, open},
	"POST /services/create":      {operate, InBody, open},
	"POST /services/{id}/update": {operate, OnService, open},
	"DELETE /services/{id}":      {operate, OnService, open},
	"GET /tasks":                 {read, OnList, open},
	"GET /tasks/{id}":            {read, OnTask, open},
	"GET /tasks/{id}/trace":      {read, OnTask, open},
	"GET /tasks/{id}/logs":       {logs, OnTask, open},

	"GET /skep/services/{id}/logs": {logs, OnService, open},
	"GET /skep/tasks/{id}/logs":    {logs, OnTask, open},

	"GET /skep/files/{name}":      {operate, OnFiles, open},
	"GET /skep/files/{name}/list": {operate, OnFiles, open},
	"PUT /skep/files/{name}":      {operate, OnFiles, open},
	"POST /skep/paths":            {admin, Whole, closed},

	"POST /skep/stacks/{name}/build": {operate, OnFiles, open}, // see Images.Permit

	"POST /skep/images/pushed": {cluster.RoleWebhook, OnOwn, open},
	"GET /skep/jobs":           {read, OnList, open},
	"GET /skep/jobs/{id}":      {read, OnService, open},

	"GET /skep/services/{id}/scaling":   {read, OnService, open},
	"POST /skep/services/{id}/run":      {operate, OnService, open},
	"POST /skep/services/{id}/renew":    {operate, OnService, open},
	"GET /skep/gateway":                 {read, OnList, open},
	"GET /skep/gateway/ca":              {read, NoObject, open},
	"POST /skep/gateway/retry":          {operate, OnOwn, open},
	"POST /skep/gateway/rotate":         {admin, Whole, closed},
	"POST /skep/gateway/certificates":   {admin, Whole, closed},
	"DELETE /skep/gateway/certificates": {admin, Whole, closed},

	"GET /skep/volumes":                      {read, OnList, open},
	"DELETE /skep/volumes/{name}":            {operate, OnData, open},
	"POST /skep/volumes/{name}/move":         {operate, OnData, open},
	"GET /skep/losses":                       {read, OnList, open},
	"POST /skep/nodes/{id}/recover":          {admin, Whole, closed},
	"GET /skep/transfers":                    {read, OnList, open},
	"GET /skep/backups":                      {read, OnList, open},
	"POST /skep/services/{id}/backup":        {operate, OnService, open},
	"POST /skep/backups/restore":             {operate, OnData, open},
	"POST /skep/backups/{id}/restore":        {operate, OnData, open},
	"GET /skep/backups/{id}/dump":            {operate, OnData, open},
	"POST /skep/backups/run":                 {operate, OnOwn, open},
	"POST /skep/backups/check":               {operate, Whole, closed},
	"POST /skep/backups/prune":               {admin, Whole, closed},
	"POST /skep/services/{id}/backup/cancel": {operate, OnService, open},
	"POST /skep/services/{id}/backup/accept": {operate, OnService, open},
	"POST /skep/backups/cancel":              {operate, Whole, closed},
	"POST /skep/backups/accept":              {admin, Whole, closed},
	"GET /skep/backup-targets":               {admin, Whole, closed},
	"POST /skep/backup-targets":              {admin, Whole, closed},
	"DELETE /skep/backup-targets/{name}":     {admin, Whole, closed},
	"GET /skep/ingress":                      {admin, Whole, closed},
	"POST /skep/ingress/renumber":            {admin, Whole, closed},
	"GET /skep/recovery":                     {admin, Whole, closed},
	"POST /skep/recovery":                    {admin, Whole, closed},
	"POST /skep/recovery/start":              {admin, Whole, closed},

	"GET /skep/stacks/{name}/maintenance":    {read, OnOwn, open},
	"POST /skep/stacks/{name}/maintenance":   {operate, OnOwn, open},
	"DELETE /skep/stacks/{name}/maintenance": {operate, OnOwn, open},

	"POST /skep/dry-run":               {admin, Whole, closed},
	"POST /skep/stacks/{name}/dry-run": {operate, OnOwn, open},

	"GET /skep/seals":                 {read, OnList, open},
	"POST /skep/stacks/{name}/seal":   {admin, Whole, closed},
	"DELETE /skep/stacks/{name}/seal": {admin, Whole, closed},
	"GET /skep/stacks":                {read, OnList, open},

	"GET /skep/stacks/{name}/values":         {operate, OnOwn, open},
	"POST /skep/stacks/{name}/values":        {operate, OnOwn, open},
	"GET /skep/stacks/{name}/settings":       {read, OnOwn, open},
	"POST /skep/stacks/{name}/settings":      {operate, OnOwn, open},
	"POST /skep/stacks/{name}/expiry":        {operate, OnOwn, open},
	"GET /skep/follows":                      {read, OnOwn, open},
	"POST /skep/stacks/{name}/draft":         {admin, Whole, closed},
	"POST /skep/stacks/{name}/follow":        {admin, Whole, closed},
	"DELETE /skep/stacks/{name}/follow":      {admin, Whole, closed},
	"POST /skep/stacks/{name}/poll":          {cluster.RoleWebhook, OnOwn, open},
	"POST /skep/stacks/{name}/redeploy":      {operate, OnOwn, open},
	"POST /skep/stacks/{name}/deploy":        {operate, OnOwn, open},
	"GET /skep/stacks/{name}/revisions":      {read, OnOwn, open},
	"POST /skep/stacks/{name}/revisions":     {operate, InBody, open},
	"POST /skep/stacks/{name}/cancel":        {operate, OnOwn, open},
	"POST /skep/stacks/{name}/check":         {operate, OnOwn, open},
	"POST /skep/stacks/{name}/accept":        {operate, OnOwn, open},
	"POST /skep/stacks/{name}/commit":        {operate, OnOwn, open},
	"POST /skep/stacks/{name}/pause":         {operate, OnOwn, open},
	"DELETE /skep/stacks/{name}/pause":       {operate, OnOwn, open},
	"GET /skep/stacks/{name}/runs/{run}/log": {logs, OnOwn, open},

	"GET /skep/removals":                      {read, OnOwn, open},
	"POST /skep/stacks/{name}/remove":         {operate, OnOwn, open},
	"POST /skep/stacks/{name}/purge":          {admin, Whole, closed},
	"POST /skep/stacks/{name}/restore-values": {admin, Whole, closed},

	"GET /skep/risks":           {read, OnList, open},
	"GET /skep/reboots":         {read, Whole, closed},
	"POST /skep/reboots":        {admin, Whole, closed},
	"POST /skep/reboots/cancel": {admin, Whole, closed},

	"GET /skep/figures":                        {read, OnList, open},
	"GET /skep/requests":                       {logs, OnList, open},
	"GET /skep/timeline":                       {read, OnList, open},
	"GET /skep/problems":                       {read, OnList, open},
	"GET /skep/alerts":                         {read, OnList, open},
	"POST /skep/alerts/mute":                   {operate, OnData, open},
	"GET /skep/alert-receivers":                {admin, Whole, closed},
	"POST /skep/alert-receivers":               {admin, Whole, closed},
	"POST /skep/alert-receivers/{name}/test":   {admin, Whole, closed},
	"POST /skep/alert-receivers/{name}/update": {admin, Whole, closed},
	"DELETE /skep/alert-receivers/{name}":      {admin, Whole, closed},

	"GET /secrets":              {read, OnList, open},
	"GET /secrets/{id}":         {read, OnSecret, open},
	"POST /secrets/create":      {operate, InBody, open},
	"POST /secrets/{id}/update": {operate, OnSecret, open},
	"DELETE /secrets/{id}":      {operate, OnSecret, open},
	"GET /configs":              {read, OnList, open},
	"GET /configs/{id}":         {read, OnConfig, open},
	"POST /configs/create":      {operate, InBody, open},
	"POST /configs/{id}/update": {operate, OnConfig, open},
	"DELETE /configs/{id}":      {operate, OnConfig, open},

	"GET /nodes":              {read, NoObject, open},
	"GET /nodes/{id}":         {read, NoObject, open},
	"POST /nodes/{id}/update": {admin, Whole, closed},
	"DELETE /nodes/{id}":      {admin, Whole, closed},

	"GET /swarm":           {read, NoObject, open}, // without join tokens
	"POST /swarm/check":    {operate, InBody, open},
	"GET /swarm/unlockkey": {admin, Whole, closed},
	"POST /swarm/init":     {admin, Whole, closed},
	"POST /swarm/join":     {admin, Whole, closed},
	"POST /swarm/leave":    {admin, Whole, closed},
	"POST /swarm/update":   {admin, Whole, closed},
	"POST /swarm/unlock":   {admin, Whole, closed},
	"POST /swarm/backup":   {admin, Whole, closed},
	"POST /swarm/restore":  {admin, Whole, closed},

	"GET /skep/access":                      {admin, Whole, closed},
	"POST /skep/access/create":              {admin, Whole, closed},
	"POST /skep/access/{id}/rotate":         {admin, Whole, closed},
	"POST /skep/access/{id}/password":       {admin, Whole, closed},
	"POST /skep/access/oidc":                {admin, Whole, closed},
	"POST /skep/access/oidc/update":         {admin, Whole, closed},
	"DELETE /skep/access/{id}":              {admin, Whole, closed},
	"POST /skep/access/update":              {admin, Whole, closed},
	"POST /skep/access/remote":              {admin, Whole, closed},
	"POST /skep/access/sockets/create":      {admin, Whole, closed},
	"DELETE /skep/access/sockets/{name...}": {admin, Whole, closed},
	"GET /skep/access/self":                 {read, NoObject, open},
	"GET /skep/access/log":                  {admin, Whole, closed},

	"POST /skep/access/{id}/remove-second-factor": {admin, Whole, closed}, // and only through the daemon's own socket

	"GET /skep/usage":                 {read, Whole, closed},
	"GET /skep/disks":                 {read, Whole, closed},
	"GET /system/df":                  {read, Whole, closed},
	"GET /doctor":                     {read, Whole, closed},
	"GET /doctor/network":             {operate, Whole, closed},
	"GET /plugins":                    {read, NoObject, closed},
	"GET /plugins/{name...}/json":     {read, NoObject, closed},
	"GET /plugins/privileges":         {admin, Whole, closed},
	"POST /plugins/pull":              {admin, Whole, closed},
	"POST /plugins/create":            {admin, Whole, closed},
	"POST /plugins/{name...}/upgrade": {admin, Whole, closed},
	"POST /plugins/{name...}/push":    {admin, Whole, closed},
	"POST /plugins/{name...}/set":     {admin, Whole, closed},
	"POST /plugins/{name...}/enable":  {admin, Whole, closed},
	"POST /plugins/{name...}/disable": {admin, Whole, closed},
	"GET /skep/plugins":               {admin, Whole, closed},
	"POST /skep/plugins":              {admin, Whole, closed},
	"DELETE /plugins/{name...}":       {admin, Whole, closed},
	"GET /debug/vars":                 {admin, Whole, closed},
	"GET /debug/pprof/":               {admin, Whole, closed},
	"GET /debug/pprof/cmdline":        {admin, Whole, closed},
	"GET /debug/pprof/profile":        {admin, Whole, closed},
	"GET /debug/pprof/symbol":         {admin, Whole, closed},
	"GET /debug/pprof/trace":          {admin, Whole, closed},
}

// RightOf returns the row of a route.
func RightOf(pattern string) Right {
	if r, found := rights[pattern]; found {
		return r
	}
	return Right{admin, Whole, closed}
}

// Rights returns a copy of the table.
func Rights() map[string]Right { return maps.Clone(rights) }
