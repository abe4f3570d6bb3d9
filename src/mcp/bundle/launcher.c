/* The program `mcpp` of a bundle. It starts `lib/mcpp` through the bundle's own loader and libraries.
 *
 * It uses no C library, so it runs in any image. An image's LD_PRELOAD and its like name the image's libraries, which
 * the bundle's loader cannot use. The launcher therefore renames LD_NAME to LD-NAME, and loader_variables.c restores them.
 */
#include <sys/syscall.h>

#define PATH_SIZE 4096
#define AT_FDCWD (-100)
#define CANNOT_RUN 126

#if defined(__x86_64__)
__asm__(".text\n.global _start\n_start:\n mov %rsp, %rdi\n call launch\n");

static long system_call(long number, long first, long second, long third, long fourth) {
    register long r10 __asm__("r10") = fourth;
    __asm__ volatile("syscall" : "+a"(number) : "D"(first), "S"(second), "d"(third), "r"(r10) : "rcx", "r11", "memory");
    return number;
}
#elif defined(__aarch64__)
__asm__(".text\n.global _start\n_start:\n mov x0, sp\n bl launch\n");

static long system_call(long number, long first, long second, long third, long fourth) {
    register long x8 __asm__("x8") = number;
    register long x0 __asm__("x0") = first;
    register long x1 __asm__("x1") = second;
    register long x2 __asm__("x2") = third;
    register long x3 __asm__("x3") = fourth;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3) : "memory");
    return x0;
}
#else
#error "bundles exist for x86-64 and ARM64"
#endif

static void fail(const char *message) {
    long length = 0;
    while (message[length]) {
        length++;
    }
    system_call(SYS_write, 2, (long)message, length, 0);
    system_call(SYS_exit, CANNOT_RUN, 0, 0, 0);
}

/* Writes the path of `name` in the launcher's folder. The longest name has fewer than 32 bytes. */
static void path_of(const char *name, char path[PATH_SIZE]) {
    long end = system_call(SYS_readlinkat, AT_FDCWD, (long)"/proc/self/exe", (long)path, PATH_SIZE - 32);
    if (end <= 0) {
        fail("mcpp: cannot read /proc/self/exe to find the bundle's folder; mount /proc\n");
    }

    while (end > 0 && path[end - 1] != '/') {
        end--;
    }
    while (*name) {
        path[end++] = *name++;
    }
    path[end] = 0;
}

/* `stack` is as Linux leaves it: the number of arguments, the arguments, a null, the variables and a null. */
__attribute__((used)) void launch(long *stack) {
    long count = stack[0];
    char **arguments = (char **)stack + 1;
    char **variables = arguments + count + 1;

    for (char **variable = variables; *variable; variable++) {
        char *text = *variable;
        if (text[0] == 'L' && text[1] == 'D' && text[2] == '_') {
            text[2] = '-';
        }
    }

    char loader[PATH_SIZE], libraries[PATH_SIZE], program[PATH_SIZE];
    path_of("lib/mcpp-loader", loader);
    path_of("lib", libraries);
    path_of("lib/mcpp", program);

    char *command[count + 5];
    long length = 0;
    command[length++] = loader;
    command[length++] = "--library-path";
    command[length++] = libraries;
    command[length++] = program;
    for (long index = 1; index < count; index++) {
        command[length++] = arguments[index];
    }
    command[length] = 0;

    system_call(SYS_execve, (long)loader, (long)command, (long)variables, 0);
    fail("mcpp: cannot run lib/mcpp-loader beside this program; mount or copy the whole folder of `mcpp bundle`\n");
}
