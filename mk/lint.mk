# Rules and formatting of the sources.
check-rules: ## layers, includes, names, pure modules, sizes
	@$(MAKE) -s --no-print-directory $(if $(findstring -j,$(MAKEFLAGS)),,-j$(CORES)) libs check-headers
	@scripts/ci/check-rules
check-headers: $(INCLUDE_PATHS) ## every header compiles alone
	@printf '%s\n' $(patsubst src/%,%,$(wildcard src/*/*.h src/*/*/*.h)) | TRY='$(CC) $(filter-out -MMD -MP -Werror,$(CFLAGS)) -Werror' \
	  xargs -P$(CORES) -n1 sh -c 'echo "#include \"$$0\"" | $$TRY -Ibuild/include/$$(dirname $$0 | tr / .) -fsyntax-only -xc - || exit 255'
fmt: ## format every source
	@clang-format -i $(wildcard src/*/*.[ch] src/*/*/*.[ch] tests/*/*.[ch] tests/*/*/*.[ch])
tidy: ## clang-tidy: functions over 70 lines, 8 parameters, nesting 4
	@scripts/ci/check-tidy

.PHONY: check-rules check-headers fmt tidy
