/* Linked into mcpp. Once the loader has read the environment, it undoes the launcher's renaming of LD_NAME to LD-NAME, so
 * that every program that mcpp starts gets the image's variables. Safe Rust cannot change its own environment.
 */
extern char **environ;

__attribute__((constructor)) static void restore_loader_variables(void) {
    for (char **variable = environ; variable && *variable; variable++) {
        char *text = *variable;
        if (text[0] == 'L' && text[1] == 'D' && text[2] == '-') {
            text[2] = '_';
        }
    }
}
