package reader

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
)

// compose-go looks for cycles by following every path through depends_on, which takes exponential time if services depend
// on each other in layers. So it gets the services without their dependencies, and this file checks those.

// toProject converts the model to compose-go's types, and checks that the result is consistent.
func (files *parsedFiles) toProject() (*types.Project, error) {
	dependencies, err := takeDependencies(files.model)
	if err != nil {
		return nil, err
	}

	project, err := loader.ModelToProject(files.model, files.options, files.details)
	if err != nil {
		return nil, err
	}

	for _, services := range []types.Services{project.Services, project.DisabledServices} {
		for name, s := range services {
			s.DependsOn = dependencies[name]
			services[name] = s
		}
	}

	return project, checkDependencies(project)
}

// takeDependencies removes depends_on from the services of a normalized model, and returns it by service.
func takeDependencies(m model) (map[string]types.DependsOnConfig, error) {
	all := map[string]types.DependsOnConfig{}
	services := m.section("services")
	for _, name := range slices.Sorted(maps.Keys(services)) {
		service := services.section(name)

		var dependencies types.DependsOnConfig
		if err := loader.Transform(service["depends_on"], &dependencies); err != nil {
			return nil, fmt.Errorf("services.%s.depends_on: %w", name, err)
		}

		all[name] = dependencies
		delete(service, "depends_on")
	}

	return all, nil
}

// checkDependencies returns an error if an active service needs one that is not active.
func checkDependencies(project *types.Project) error {
	for _, name := range slices.Sorted(maps.Keys(project.Services)) {
		dependencies := project.Services[name].DependsOn
		for _, other := range slices.Sorted(maps.Keys(dependencies)) {
			_, isActive := project.Services[other]
			_, isJob := project.Jobs[other]
			inactive, isInactive := project.DisabledServices[other]

			switch {
			case isActive, isInactive && !dependencies[other].Required:
			case isInactive:
				return fmt.Errorf("service %q depends on %q, which is not active: activate the profile %s, or give the dependency required: false",
					name, other, strings.Join(inactive.Profiles, " or "))
			case isJob:
				return fmt.Errorf("service %q cannot depend on job %q: services can only depend on other services", name, other)
			default:
				return fmt.Errorf("service %q depends on undefined service %q", name, other)
			}
		}
	}

	return nil
}

// inOrder sorts services so that each comes after its dependencies, and otherwise by name. It returns an error if they
// have a cycle.
func inOrder(all types.Services) (order []string, _ error) {
	var path []string // from a service to the dependency that is being visited
	entered, done := map[string]bool{}, map[string]bool{}

	var visit func(string) error
	visit = func(name string) error {
		s, exists := all[name]
		if !exists || done[name] {
			return nil
		}
		if entered[name] {
			cycle := append(path[slices.Index(path, name):], name)
			return fmt.Errorf("dependency cycle detected: %s", strings.Join(cycle, " -> "))
		}

		entered[name] = true
		path = append(path, name)
		for _, before := range slices.Sorted(maps.Keys(s.DependsOn)) {
			if err := visit(before); err != nil {
				return err
			}
		}
		path = path[:len(path)-1]

		done[name] = true
		order = append(order, name)
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(all)) {
		if err := visit(name); err != nil {
			return nil, err
		}
	}

	return order, nil
}
