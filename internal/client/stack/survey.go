package stack

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/stack/compose/translate"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/route"
)

// Survey reads the commit for Report.Survey. It builds nothing and changes nothing, and returns an error only if ctx ends.
func (j Job) Survey(ctx context.Context) error {
	ctx = rawapi.KeepConnections(ctx)
	survey, dir := &cluster.Survey{}, "."
	src := sourceFlags{reader: j.Read, prune: true, missing: j.Missing, acceptedSeeds: j.AcceptedSeeds, findings: &findings{}}
	src.Lenient, src.builds = true, buildFlags{builder: j.Builder, dryRun: true}
	src.OnFirstFile = func(path string, content []byte, implied bool) {
		dir, survey.FileName, survey.Implied = filepath.Dir(path), filepath.Base(path), implied
		if len(content) <= cluster.MaxSurveyFile {
			survey.File = string(content)
		}
	}
	if err := j.enterProject(ctx, &src); err != nil {
		j.Report.Survey = &cluster.Survey{Obstacles: obstaclesOf(err)}
		return nil
	}
	want, err := src.readUntranslated(ctx, callerOf(j.Docker), j.Stack)
	if survey.Site.HostName = src.Stored.DefaultHost; err == nil {
		survey.Services, survey.Site = translate.Describe(want, src.Stored)
		survey.Evidence = cmp.Or(want.Recipe, &compose.Recipe{}).Evidence
		err = src.examineDraft(ctx, callerOf(j.Docker), want)
		for i := range want.Services {
			survey.Services[i].HasData = translate.HasData(&want.Services[i])
		}
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var unset []string
	if src.files != nil {
		_, _, unset = src.files.Remarks()
	}
	survey.Obstacles = obstaclesOf(err)
	survey.Variables = surveyVariables(readEnvExample(dir), unset, survey.Obstacles, cmp.Or(want, &compose.Stack{}).ToGenerate)
	j.Report.Survey = survey
	return nil
}

// readUntranslated returns the stack as the files have it, with the stack's values.
func (f *sourceFlags) readUntranslated(ctx context.Context, user caller, stack string) (_ *compose.Stack, err error) {
	if f.files, err = f.loadStored(ctx, user, stack); err != nil || f.storedErr != nil {
		return nil, cmp.Or(err, f.storedErr)
	}
	return f.files.Stack(stack)
}

// examineDraft translates a stack, and returns the errors that a deploy would find before its builds. Host names that the
// seal lacks are not among them.
func (f *sourceFlags) examineDraft(ctx context.Context, user caller, want *compose.Stack) error {
	api := user.api
	for _, step := range []func() error{
		func() (err error) { f.facts, err = readFacts(ctx, api, want.Name); return err },
		func() error { _, err := f.generate(ctx, user, want); return err }, // in a dry run it only checks
		func() error { return f.facts.readPaths(ctx, api, want) },
		func() error { return f.translate(ctx, want) },
		func() error { return f.checkMissing(want) },
	} {
		if err := step(); err != nil {
			return errors.Join(append(want.Obstacles, err)...)
		}
	}
	for i := range want.Services {
		s, seal := &want.Services[i], f.facts.Seal
		if seal == nil {
			break
		}
		// A service that also names an image is not built if its Dockerfile is absent.
		if s.Build != nil && (!s.Build.Named || hasSource(s.Build)) {
			fitSealedBuild(want, s)
		}
		if slices.ContainsFunc(route.Parse(s.Spec.Name, s.Spec.Labels).Hosts(), func(host string) bool { return !seal.HasHostName(host) }) {
			for label := range route.Labels(s.Spec.Labels) { // the managers would refuse its routes
				delete(s.Spec.Labels, label)
			}
		}
	}
	return f.examineUnbuilt(ctx, api, want)
}

// surveyVariables returns cluster.Survey.Variables. all has the variables of .env.example, and unset those that the files
// use but nothing sets. It omits generated variables and skep's own, such as SKEP_HOST, since users need not enter them.
func surveyVariables(all []cluster.SurveyedVariable, unset []string, obstacles []cluster.Obstacle,
	generated []compose.Generated,
) []cluster.SurveyedVariable {
	var required []string
	for _, o := range obstacles {
		if o.Needs == cluster.NeedsVariable && o.Subject != "" {
			required = append(required, o.Subject)
		}
	}
	for _, name := range append(required, unset...) {
		if at := slices.IndexFunc(all, func(v cluster.SurveyedVariable) bool { return v.Name == name }); at >= 0 {
			all[at].Required = true
		} else {
			all = append(all, cluster.SurveyedVariable{Name: name, Required: true})
		}
	}
	return slices.DeleteFunc(all, func(v cluster.SurveyedVariable) bool {
		return strings.HasPrefix(v.Name, "SKEP_") || slices.ContainsFunc(generated, func(g compose.Generated) bool { return g.Name == v.Name })
	})
}

// obstaclesOf returns an obstacle for each part of an error, which may be nil.
func obstaclesOf(err error) (all []cluster.Obstacle) {
	if joined, is := err.(interface{ Unwrap() []error }); is {
		for _, part := range joined.Unwrap() {
			all = append(all, obstaclesOf(part)...)
		}
	} else if typed, is := errors.AsType[compose.ObstacleError](err); is {
		all = append(all, typed.Obstacle)
	} else if err != nil {
		all = append(all, cluster.Obstacle{Text: strings.ReplaceAll(Message(err), "Error response from daemon: ", "")})
	}
	return all
}
